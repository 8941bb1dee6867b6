package cli_test

import (
	"encoding/json"
	"net/http"
	"net/url"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

// TestDeploy_Alerts lets Prometheus' own tool check prometheus.yaml and alerts.yaml, and run the latter's tests.
func TestDeploy_Alerts(t *testing.T) {
	t.Parallel()
	needs.Programs(t, "promtool")
	for _, args := range [][]string{{"check", "config", "prometheus.yaml"}, {"test", "rules", "alerts_test.yaml"}} {
		cmd := exec.Command("promtool", args...)
		cmd.Dir = repository(t, "configs/deploy")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("promtool %v: %v\n%s", args, err, out)
		}
	}
}

// TestDeploy_Prometheus runs Prometheus by prometheus.yaml beside the nodes of compose.yaml: each panel of grafana.json
// shows something, the alerts rest on metrics that there are, and one of them notices a node that is killed.
func TestDeploy_Prometheus(t *testing.T) {
	t.Parallel()
	needs.Programs(t, "prometheus")
	d := deploy(t, composed(t, "configs/deploy"))
	p := d.prometheus()
	d.eventually("three nodes are ready", func() bool { return d.count("/readyz") == 3 })
	for _, query := range panels(t) {
		d.eventually("there is something to see of "+query, func() bool {
			d.dht("put", "greeting", "hello")
			var found struct{ Result []any }
			return p.ask("query?query="+url.QueryEscape(query), &found) && len(found.Result) > 0
		})
	}
	d.eventually("no alert is raised", func() bool {
		rules := p.rules()
		return len(rules) > 10 && !slices.ContainsFunc(rules, func(r rule) bool {
			return r.State != "inactive" && r.Name != "DhtSlow" // as nodes may well be on a busy machine
		})
	})
	var metrics []string
	p.ask("label/__name__/values", &metrics)
	for _, r := range p.rules() {
		for _, name := range regexp.MustCompile(`\b(dht|process)_\w+`).FindAllString(r.Query, -1) {
			if !slices.Contains(metrics, name) {
				t.Errorf("%s rests on %s, which no node has", r.Name, name)
			}
		}
	}
	d.running[0].end()
	d.eventually("an alert is about to be raised", func() bool {
		return slices.ContainsFunc(p.rules(), func(r rule) bool { return r.Name == "DhtNodeDown" && r.State == "pending" })
	})
}

// panels are the queries of grafana.json, with what Grafana puts in the place of its variables.
func panels(t *testing.T) (queries []string) {
	t.Helper()
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal([]byte(contents(t, repository(t, "configs/deploy/grafana.json"))), &dashboard); err != nil {
		t.Fatal(err)
	}
	variables := strings.NewReplacer("$job", "dht", "$instance", ".+", "$__rate_interval", "1m")
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			queries = append(queries, variables.Replace(target.Expr))
		}
	}
	if len(queries) < 10 {
		t.Fatalf("only %d queries found", len(queries))
	}
	return queries
}

// prometheus is one that runs, by where its API is.
type prometheus string

// prometheus runs one on the nodes' network that asks them every second, as a user of its own.
func (d *deployment) prometheus() prometheus {
	d.t.Helper()
	address, files := d.reached("prometheus", "0.0.0.0:9090"), map[string]string{}
	for _, name := range []string{"prometheus.yaml", "alerts.yaml"} {
		text := contents(d.t, repository(d.t, "configs/deploy/"+name))
		files["/etc/dht/"+name] = strings.ReplaceAll(text, "interval: 15s", "interval: 1s")
	}
	volumes := map[string]string{"/etc/dht": "files", "/data": "prometheus"}
	d.start(container{host: "admin", program: "sh", first: true, folder: "/etc/dht", volumes: volumes,
		args: []string{"-ec", "dht -c cluster.toml users add prometheus --role monitor > password; cp tls/ca.pem ."}})
	d.start(container{host: "prometheus", program: "prometheus", files: files, volumes: volumes,
		args: []string{"--config.file=/etc/dht/prometheus.yaml", "--storage.tsdb.path=/data",
			"--web.listen-address=" + address}})
	return prometheus("http://" + address + "/api/v1/")
}

// ask decodes an answer; it reports false while there is none.
func (p prometheus) ask(path string, data any) bool {
	r, err := http.Get(string(p) + path)
	if err != nil {
		return false
	}
	defer r.Body.Close()
	return json.NewDecoder(r.Body).Decode(&struct{ Data any }{data}) == nil
}

// rule is one of alerts.yaml, as Prometheus sees it.
type rule struct{ Name, Query, State string }

func (p prometheus) rules() (list []rule) {
	var found struct{ Groups []struct{ Rules []rule } }
	p.ask("rules", &found)
	for _, group := range found.Groups {
		list = append(list, group.Rules...)
	}
	return list
}
