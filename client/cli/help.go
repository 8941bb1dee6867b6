package cli

// Help texts. They are also the source of the manual pages and of docs/reference/commands.md.

const rootHelp = `A key-value store spread over the machines you already have.
Use it for shared configuration, sessions, counters and locks.

Readable placement rules decide which nodes store each key. Requests travel
over a NATS message bus that is embedded in the nodes, so there is no central
server.

Commands use the first cluster file that they find: the one named by -c or
DHT_CONFIG, then dht/cluster.toml in your configuration directory (~/.config on
Linux), then /etc/dht/cluster.toml, then the built-in example of three nodes on
this machine. Flags override the environment, and the environment overrides the
cluster file.

Data goes to stdout and messages go to stderr. Scripts can rely on the output
of --json and on the exit status.`

const rootExample = `  dht demo                  # run a short demonstration in one process
  dht up                    # start three nodes on this machine
  dht put greeting hello    # store a value, from another terminal
  dht shell                 # run commands at a prompt
  dht help put              # show the help of a command
  dht doctor                # diagnose problems on this machine`

const shellHelp = `Run commands at an interactive prompt, over one connection.

The key and cluster commands take the same arguments and flags as on the
command line. Command names are not case-sensitive. Quote words as in a POSIX
shell. If a command asks for an admin's login, the shell keeps it until you
exit, and uses it only for commands that need it.

  Tab        complete a command, flag, node or key
  Up, Down   go through the history
  Ctrl-R     search the history
  Ctrl-C     clear the line, or stop the running command
  Ctrl-D     exit

The history is saved in dht/history in your state directory (~/.local/state on
Linux), readable only by you. It omits the values of put, and lines that begin
with a space.

If stdin is not a terminal, its lines run as a script. A line that begins with
# is a comment. A failed line is reported with its number and the script
continues; the exit status is that of the first failure. A quote that is not
closed on its line ends the script.`

const shellExample = `  dht shell
  printf 'put greeting hello\nget greeting\n' | dht shell`

const completionHelp = `Print a completion script for bash, zsh, fish or powershell.

The script completes commands, flags, node names and keys. For installation
steps, run dht help completion SHELL.`

const completionExample = `  source <(dht completion bash)
  dht completion zsh > "${fpath[1]}/_dht"
  dht completion fish > ~/.config/fish/completions/dht.fish`

const bashHelp = `Print the completion script for bash.

The script has no dependencies. Source it in the current shell or in ~/.bashrc,
or install it for the bash-completion package.`

const bashExample = `  source <(dht completion bash)
  echo 'source <(dht completion bash)' >> ~/.bashrc
  dht completion bash > ~/.local/share/bash-completion/completions/dht`

const versionHelp = `Print the version of this program, its Go version and its platform.

A release prints its number, such as v1.2.3. A build from an untagged commit
prints a Go pseudo-version, which sorts after the previous release and ends in
the time and hash of the commit. A build without version control information,
such as that of go run, prints (devel) and the release that it follows.

To see the versions of running nodes, use dht top or dht status --json.`

const versionExample = `  dht version
  dht version --json`
