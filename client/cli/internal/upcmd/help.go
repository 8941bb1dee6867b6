package upcmd

// Help texts. They are also the source of the manual pages and of docs/reference/commands.md.

const upHelp = `Start the nodes of this machine, one process each, until interrupted.

Without a cluster file, this starts the example cluster: three nodes that keep
one copy of each key. With --copies 3, any one of them can fail. Each number of
copies is a separate cluster with its own data directories, so switching
deletes nothing; to carry keys over, use dht dump and dht load. If another
program uses one of the example's ports, the nodes use higher ones. Your other
commands find the running example automatically.

If the current directory has a Procfile that runs dht node, and no cluster file
is named, the processes of the Procfile run instead; -f runs any Procfile. Like
foreman, the command reads .env beside the Procfile, and gives each process a
PORT (5000, 5100 and so on), which nodes ignore. At a terminal, each process's
stdin stays open and empty. The processes run in the current directory, even if
-f names a Procfile in another one.

With NAME arguments, only those processes start. If one process exits, the
others keep running.`

const upExample = `  dht up
  dht up --copies 3
  dht up linux mac`
