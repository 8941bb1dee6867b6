package cli_test

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// manifest holds the fields of a kubernetes.yaml document that the tests check.
type manifest struct {
	APIVersion string `yaml:"apiVersion"`
	Kind       string
	Metadata   struct{ Name string }
	Data       map[string]string
	Spec       struct {
		ServiceName string `yaml:"serviceName"`
		ClusterIP   string `yaml:"clusterIP"`
		Ports       []struct{ Port int }
		Replicas    int
		Selector    struct {
			MatchLabels map[string]string `yaml:"matchLabels"`
			Labels      map[string]string `yaml:",inline"` // of a Service
		}
		Template struct {
			Metadata struct{ Labels map[string]string }
			Spec     pod
		}
		VolumeClaimTemplates []struct{ Metadata struct{ Name string } } `yaml:"volumeClaimTemplates"`
	}
}

type pod struct {
	Containers []struct {
		Args           []string
		Env            []struct{ Name, Value string }
		StartupProbe   *probe `yaml:"startupProbe"`
		LivenessProbe  probe  `yaml:"livenessProbe"`
		ReadinessProbe *probe `yaml:"readinessProbe"`
		VolumeMounts   []struct {
			Name      string
			MountPath string `yaml:"mountPath"`
		} `yaml:"volumeMounts"`
	}
	Volumes []struct {
		Name      string
		ConfigMap struct{ Name string } `yaml:"configMap"`
		Projected struct {
			Sources []struct {
				ConfigMap struct{ Name string } `yaml:"configMap"`
				Secret    struct{ Name string }
			}
		}
	}
}

type probe struct {
	HTTPGet struct {
		Path, Scheme string
		Port         int
	} `yaml:"httpGet"`
}

// stateful holds the documents of the kubernetes.yaml for nodes with data directories.
type stateful struct {
	set, files, clients, peers, budget manifest
}

func readStateful(t *testing.T) (s stateful) {
	t.Helper()
	for _, m := range manifests(t, "configs/deploy/kubernetes.yaml") {
		switch {
		case m.Kind == "StatefulSet":
			s.set = m
		case m.Kind == "ConfigMap":
			s.files = m
		case m.Kind == "PodDisruptionBudget":
			s.budget = m
		case m.Spec.ClusterIP == "None":
			s.peers = m
		default:
			s.clients = m
		}
	}
	return s
}

// pods returns the containers of the StatefulSet, named as its headless service names them. They are preceded by one
// that creates the Secret with the commands of the manual.
func (s stateful) pods(t *testing.T) (list []container) {
	t.Helper()
	commands := regexp.MustCompile(`(?s)dht init pods .*?\nkubectl apply`)
	readme := contents(t, repository(t, "docs/guides/deploy.md"))
	made, _, _ := strings.Cut(commands.FindString(readme), "kubectl apply")
	list = append(list, container{host: "admin", program: "sh", args: []string{"-ec", kubectl + made}, first: true,
		dir: "/secret", volumes: map[string]string{"/secret": "secret"}})
	c := s.set.Spec.Template.Spec.Containers[0]
	check := c.LivenessProbe.HTTPGet
	for i := range s.set.Spec.Replicas {
		name := fmt.Sprint(s.set.Metadata.Name, "-", i)
		p := container{host: name + "." + s.peers.Metadata.Name, program: "dht", env: map[string]string{},
			files: map[string]string{}, volumes: map[string]string{},
			health: fmt.Sprint(strings.ToLower(check.Scheme), "://127.0.0.1:", check.Port, check.Path)}
		for _, arg := range c.Args {
			p.args = append(p.args, strings.ReplaceAll(arg, "$(POD)", name))
		}
		for _, e := range c.Env {
			p.env[e.Name] = e.Value
		}
		for _, mount := range c.VolumeMounts {
			if mount.Name == s.set.Spec.VolumeClaimTemplates[0].Metadata.Name {
				p.volumes[mount.MountPath] = name
				continue
			}
			if mount.MountPath == "/tmp" {
				continue
			}
			p.volumes[mount.MountPath] = "secret"
			for file, text := range s.files.Data {
				p.files[path.Join(mount.MountPath, file)] = text
			}
		}
		list = append(list, p)
	}
	return list
}

// kubectl is a stub that copies the files of a Secret into the current directory.
const kubectl = `kubectl() { for arg; do case $arg in --from-file=*) cp "${arg#*=}" .;; esac; done; }
`

// TestDeploy_Kubernetes checks that the documents of kubernetes.yaml are consistent. TestDeploy_Nodes runs its pods.
func TestDeploy_Kubernetes(t *testing.T) {
	s := readStateful(t)
	pod, labels := s.set.Spec.Template.Spec, s.set.Spec.Template.Metadata.Labels
	for what, selected := range map[string]map[string]string{"the set": s.set.Spec.Selector.MatchLabels,
		"the budget": s.budget.Spec.Selector.MatchLabels, "clients": s.clients.Spec.Selector.Labels,
		"peers": s.peers.Spec.Selector.Labels} {
		if len(labels) == 0 || !maps.Equal(selected, labels) {
			t.Errorf("%s selects %v, and pods are labelled %v", what, selected, labels)
		}
	}
	if s.set.Spec.ServiceName != s.peers.Metadata.Name {
		t.Errorf("the set's service name is %s, want %s", s.set.Spec.ServiceName, s.peers.Metadata.Name)
	}
	from := pod.Volumes[0].Projected.Sources
	if from[0].ConfigMap.Name != s.files.Metadata.Name || from[1].Secret.Name != "dht" {
		t.Errorf("the cluster file is in %s, certificates are in dht, and pods look in %+v", s.files.Metadata.Name, from)
	}
	guide := contents(t, repository(t, "docs/guides/deploy.md"))
	if name := s.clients.Metadata.Name; !strings.Contains(guide, "pods/cluster.toml certs --name "+name+"\n") {
		t.Errorf("clients dial %s, and the guide does not add that name to the certificates", name)
	}
	var served []string
	for _, p := range s.clients.Spec.Ports {
		served = append(served, fmt.Sprint("0.0.0.0:", p.Port))
	}
	c := pod.Containers[0]
	for i, n := range parseCluster(t, "kubernetes.yaml", s.files.Data["cluster.toml"]).Nodes {
		if name := fmt.Sprint(s.set.Metadata.Name, "-", i); n.Name != name || i >= s.set.Spec.Replicas {
			t.Errorf("node %d is %s, and the pod %s of %d", i, n.Name, name, s.set.Spec.Replicas)
		}
		if !slices.Equal(served, []string{n.TCP, n.Bus, n.HTTP}) {
			t.Errorf("the client service forwards to %v, want the addresses of %+v", served, n)
		}
		for path, p := range map[string]*probe{"/healthz": &c.LivenessProbe, "/readyz": c.ReadinessProbe} {
			if p == nil || p.HTTPGet.Path != path || p.HTTPGet.Scheme != "HTTPS" ||
				fmt.Sprint("0.0.0.0:", p.HTTPGet.Port) != n.HTTP {
				t.Errorf("the probe of %s is %+v, and %s listens on %s", path, p, n.Name, n.HTTP)
			}
		}
	}
	if c.StartupProbe == nil || c.StartupProbe.HTTPGet != c.LivenessProbe.HTTPGet {
		t.Error("no startup probe like the liveness probe: a node that loads many records would be killed")
	}
}
