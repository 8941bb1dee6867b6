package cli_test

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"dht/configs"
	"dht/events"
)

// natsServer implements as much of the program nats-server as compose.yaml needs.
func natsServer() {
	o, err := server.ConfigureOptions(flag.NewFlagSet("nats-server", flag.ExitOnError), os.Args[1:], nil, nil, nil)
	if err == nil {
		var s *server.Server
		if s, err = server.NewServer(o); err == nil {
			s.ConfigureLogger()
			s.Start()
			s.WaitForShutdown()
			return
		}
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

const jetStreamDir = "configs/deploy/jetstream"

// TestDeployJetStream_Compose runs compose.yaml without containers: each service is a process with the same command,
// environment and files. When a node is killed, its standby serves its keys.
func TestDeployJetStream_Compose(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	d := deploy(t, composeContainers(t, jetStreamDir))
	var before map[string]events.Stream
	d.eventually("one process of each node is active, and one is on standby", func() bool {
		before = d.streams()
		return len(before) == 2 && len(before["north"].Standby) == 1 && len(before["south"].Standby) == 1
	})
	d.eventually("all processes are healthy, and only the active ones are ready", func() bool {
		return d.count("/healthz") == 4 && d.count("/readyz") == 2
	})
	d.dht("put", "greeting", "hello")
	node, _, _ := strings.Cut(d.dht("keys"), "\t")
	active := slices.IndexFunc(d.running, func(p process) bool {
		return strings.HasSuffix(before[node].Active, fmt.Sprintf("(process %d)", p.Process.Pid))
	})
	if active < 0 {
		t.Fatalf("the key is on %q, which runs on %q, not on a process of this test", node, before[node].Active)
	}
	d.running[active].kill()
	d.eventually("the value is readable again", func() bool { return d.dht("get", "greeting") == "hello" })
	if now := d.streams()[node].Active; now != before[node].Standby[0] {
		t.Errorf("%s runs on %s, want its standby %s", node, now, before[node].Standby[0])
	}
}

// streams returns the stream status of each node that is up.
func (d *deployment) streams() map[string]events.Stream {
	up := map[string]events.Stream{}
	for _, node := range statusOf[struct {
		Name   string
		Stream events.Stream
	}](d) {
		if node.Stream.Active != "" {
			up[node.Name] = node.Stream
		}
	}
	return up
}

// TestDeployJetStream_Kubernetes checks that kubernetes.yaml describes the same cluster, with the same commands, as
// compose.yaml, which another test runs. Only the NATS servers differ.
func TestDeployJetStream_Kubernetes(t *testing.T) {
	list := manifests(t, jetStreamDir+"/kubernetes.yaml")
	if len(list) != 3 || list[0].Kind != "ConfigMap" {
		t.Fatalf("got %+v, want a ConfigMap and a Deployment for each of two nodes", list)
	}
	files := list[0]
	cluster := parseCluster(t, "kubernetes.yaml", files.Data["cluster.toml"])
	composeCluster := parseCluster(t, "cluster.toml", contents(t, repository(t, jetStreamDir+"/cluster.toml")))
	if got, want := settings(cluster), settings(composeCluster); got != want {
		t.Errorf("the settings in kubernetes.yaml are\n%s, want those of cluster.toml\n%s", got, want)
	}
	for i, d := range list[1:] {
		node := cluster.Nodes[i]
		if d.Kind != "Deployment" || d.APIVersion != "apps/v1" || d.Spec.Replicas != 2 {
			t.Errorf("%s is not two pods of a Deployment: %+v", node.Name, d)
		}
		labels := d.Spec.Template.Metadata.Labels
		if labels["node"] != node.Name || !maps.Equal(labels, d.Spec.Selector.MatchLabels) {
			t.Errorf("%s selects %v, and labels its pods %v", node.Name, d.Spec.Selector.MatchLabels, labels)
		}
		d.Spec.Template.Spec.check(t, node, files)
	}
}

// check fails the test unless the pod runs node as compose.yaml does, with its cluster file taken from files.
func (p pod) check(t *testing.T, node configs.Node, files manifest) {
	t.Helper()
	c := p.Containers[0]
	if want := composeFile(t, jetStreamDir)[node.Name].Command; !slices.Equal(c.Args, want) {
		t.Errorf("%s runs dht %v, and dht %v in compose.yaml", node.Name, c.Args, want)
	}
	probe := c.LivenessProbe.HTTPGet
	if probe.Path != "/healthz" || !strings.HasSuffix(node.HTTP, fmt.Sprint(":", probe.Port)) {
		t.Errorf("%s has the liveness probe %+v, want /healthz on %s", node.Name, probe, node.HTTP)
	}
	if c.ReadinessProbe != nil {
		t.Errorf("%s has a readiness probe: a rollout would hang, because a standby is never ready", node.Name)
	}
	dir, file := path.Split(c.Env[0].Value)
	if c.Env[0].Name != "DHT_CONFIG" || files.Data[file] == "" || path.Clean(dir) != c.VolumeMounts[0].MountPath ||
		c.VolumeMounts[0].Name != p.Volumes[0].Name || p.Volumes[0].ConfigMap.Name != files.Metadata.Name {
		t.Errorf("%s does not find its cluster file: %+v", node.Name, p)
	}
}

// settings formats the settings of a cluster file, except for its NATS servers.
func settings(c *configs.Config) string {
	return fmt.Sprintf("%+v prefix=%q journal=%s replicas=%d memory=%d %+v", c.Cluster(), c.Prefix, c.Journal, c.Replicas,
		c.Memory, c.Nodes)
}
