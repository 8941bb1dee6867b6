package nodecmd

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"dht/client/cli/internal/app"
	"dht/configs"
	"dht/configs/setup"
	"dht/events"
)

// Init returns the init command.
func Init(a *app.App) *cobra.Command {
	var copies int
	var dir string
	cmd := &cobra.Command{
		Use:   "init CLUSTER NODE=HOST…",
		Short: "Write the files of a cluster over several machines: nodes, certificates, users",
		Long: "Write the files of a cluster over several machines: the cluster file, certificates, an admin's password,\n" +
			"and a folder for each machine, ready to be copied there. HOST is the name or address by which the others\n" +
			"reach that machine. A NODE without one only dials out, as a phone does, or a laptop behind somebody's router.\n" +
			"Commands on this machine find the cluster without -c, unless they find another one: " + configs.UserFile() + "\n" +
			"leads there.\n\n" +
			"Where the cluster has its files already, the nodes are added to them.",
		Example: "  dht init home linux=10.0.0.5 mac=mac.local phone\n  scp -r home/hosts/linux 10.0.0.5:dht",
		Args:    cobra.MinimumNArgs(2),
		RunE: func(_ *cobra.Command, args []string) error {
			var hosts []setup.Host
			for _, arg := range args[1:] {
				name, host, _ := strings.Cut(arg, "=")
				if strings.Contains(arg, "=") && host == "" {
					return fmt.Errorf("%w%s: write NODE=HOST, or NODE alone where it only dials out", app.ErrUsage, arg)
				}
				hosts = append(hosts, setup.Host{Node: name, Address: host})
			}
			name := strings.TrimRight(args[0], `/\`) // Tab completion appends a separator
			return initCluster(a, name, cmp.Or(dir, name), copies, hosts)
		},
	}
	cmd.Flags().IntVar(&copies, "copies", 0, "how many nodes keep each key; 3 unless there are fewer")
	cmd.Flags().StringVar(&dir, "folder", "", "write into `FOLDER`; its name is CLUSTER otherwise")
	_ = cmd.MarkFlagDirname("folder")
	return cmd
}

func hasAddress(h setup.Host) bool { return h.Address != "" }

func initCluster(a *app.App, name, dir string, copies int, hosts []setup.Host) error {
	if _, err := os.Stat(setup.File(dir)); err == nil {
		if copies != 0 {
			return fmt.Errorf("%w--copies: %s says how many there are", app.ErrUsage, setup.File(dir))
		}
		return addNodes(a, setup.File(dir), name, hosts)
	}
	if !slices.ContainsFunc(hosts, hasAddress) {
		return fmt.Errorf("%wsay where the others reach a machine, as in %s=10.0.0.5: who only dials out needs one",
			app.ErrUsage, hosts[0].Node)
	}
	if copies == 0 {
		copies = min(len(hosts), defaultCopies)
	}
	c, err := setup.Create(dir, setup.ClusterFile(name, copies, hosts))
	if err != nil {
		return err
	}
	return printNextSteps(a, c, c.Nodes, "")
}

// addNodes adds nodes to the files of an existing cluster.
func addNodes(a *app.App, file, name string, hosts []setup.Host) error {
	c, err := configs.Load(file)
	if err != nil {
		return err
	}
	if c.Name != name {
		return fmt.Errorf("%w: %s is of the cluster %q, not of %q", events.ErrWrongCluster, file, c.Name, name)
	}
	grown, err := setup.Add(c, hosts)
	if err != nil {
		return err
	}
	return printNextSteps(a, grown, grown.Nodes[len(c.Nodes):], "Then:   dht apply "+file+"\n")
}

// defaultCopies survives the loss of one machine, or of two if there are no writes in the meantime.
const defaultCopies = 3

// printNextSteps prints the commands that copy each machine's directory to it and start its node.
func printNextSteps(a *app.App, c *configs.Config, nodes []configs.Node, then string) error {
	if a.Quiet {
		return nil
	}
	dir := filepath.Dir(c.File)
	var rows [][]string
	copied := map[string]bool{}
	for _, n := range nodes {
		to, from := n.Advertise, filepath.Join(dir, "hosts", n.Name)
		switch {
		case n.Leaf:
			to = "PHONE"
		case strings.Contains(to, ":"):
			to = "[" + to + "]"
		}
		if copied[to] && !n.Leaf { // the target directory exists by now
			from += "/."
		}
		copied[to] = true
		command := fmt.Sprintf("scp -r %s %s:dht", from, to)
		if n.Advertise == "" && !n.Leaf {
			command = "(this machine)"
		}
		rows = append(rows, []string{n.Name, command})
	}
	fmt.Fprintf(a.Out, "The files of %s are in %s. Bring each machine its own:\n\n", c.Name, dir)
	a.Out.Table([]string{"NODE", "COPY"}, rows)
	fmt.Fprintf(a.Out, "\nThere:  dht -c dht/%s node NODE\n%sHere:   dht -c %s status\n",
		filepath.Base(c.File), then, c.File)
	linkUserConfig(a, c.File)
	return nil
}

// linkUserConfig makes file this user's default cluster file, unless there already is one.
func linkUserConfig(a *app.App, file string) {
	abs, err := filepath.Abs(file)
	if err == nil {
		abs, err = filepath.EvalSymlinks(abs)
	}
	found := ""
	if err == nil {
		found, err = configs.MakeFound(abs)
	}
	switch {
	case err != nil:
		a.Notef("Commands do not find it by themselves: %s. DHT_CONFIG=%s says which it is.", app.UserMessage(err), abs)
	case found == abs:
		a.Notef("Your commands here find it without -c, by %s.", configs.UserFile())
	default:
		a.Notef("Without -c your commands here go to the cluster of %s.", found)
	}
}

// Certs returns the certs command.
func Certs(a *app.App) *cobra.Command {
	var names []string
	cmd := &cobra.Command{
		Use:   "certs",
		Short: "Make and renew the certificates of the cluster file's nodes",
		Long: "Make a certificate for each node of the cluster file that has none, or one that ends within 60 days, in\n" +
			"the folder that tls names. The first time it makes the authority, too, that signs them all. Nodes take a new\n" +
			"certificate without a restart when its files are on their machine.\n\n" +
			"A certificate has the addresses of its node. --name adds one that all nodes share, such as a load balancer's or\n" +
			"a Kubernetes Service's. It is saved in the file names beside the certificates, so renewals keep it.",
		Example: "  dht -c home/cluster.toml certs\n  dht certs --name dht --name dht.default.svc",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return updateFiles(a, func(c *configs.Config) error {
				if err := setup.AddNames(c, names); err != nil {
					return err
				}
				made, err := setup.Certify(c)
				if err == nil {
					a.Notef("%s", listOrNone(made, "made certificates for ", "all certificates are good for 60 days or more"))
				}
				return err
			})
		},
	}
	cmd.Flags().StringSliceVar(&names, "name", nil, "add the name or IP address `HOST` to all certificates; repeatable")
	return cmd
}

func listOrNone(names []string, some, none string) string {
	if len(names) == 0 {
		return none
	}
	return some + strings.Join(names, ", ")
}

// updateFiles calls change to edit the files beside the cluster file, then updates the per-machine directories.
func updateFiles(a *app.App, change func(*configs.Config) error) error {
	c, err := a.LoadConfig()
	if err != nil {
		return err
	}
	if a.IsExample() {
		return fmt.Errorf("%w: say which cluster, as in -c home/cluster.toml; dht init makes one", events.ErrConfig)
	}
	if err := change(c); err != nil {
		return err
	}
	if !setup.HasHosts(c) {
		return nil
	}
	changed, err := setup.Distribute(c)
	if changed {
		a.Notef("copy what is in %s to the machines", filepath.Join(filepath.Dir(c.LoginFile()), "hosts"))
	}
	return err
}
