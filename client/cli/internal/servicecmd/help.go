package servicecmd

const serviceHelp = `Run this machine's node in the background, and start it at boot.

This works with systemd, with launchd on macOS, and with Termux on Android. Run
it as the user who ran dht init or dht join, without sudo.`

const serviceExample = `  dht service install
  dht service logs --follow
  dht service restart`

const installHelp = `Install this machine's node as a service, and start it.

The service uses this program, cluster file and data directory, wherever they
are now. It gets DHT_DNS, DHT_INSECURE and the paths of NATS credentials and
certificates from your environment, but no password. Installing again replaces
the service, and keeps the --redis address of the node's last run.

The command waits until the node has reached a peer. If the node is running in
a terminal, the service takes over when you stop it there.`

const uninstallHelp = `Stop this machine's node, and remove its service.

The node keeps its data and files, and stays in the cluster map. To take the
machine out of the cluster, run dht drain first.`

const startHelp = `Start the service, unless it is running.

The command waits until the node has reached a peer.`

const stopHelp = `Stop the service until dht service start, or until the next boot.

The node stays in the cluster map. Keys that are stored only on it are
unavailable meanwhile.`

const restartHelp = `Stop the service if it is running, and start it.

Use this after replacing the program. The command waits until the node has
reached a peer.`

const statusHelp = `Show whether the service is running.

The exit status is 5 if it is not. For the state of the cluster, run dht status.`

const logsHelp = `Print the end of the service's log as readable text.

With --json, it prints the node's own lines as they were written.`
