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

// TestDeploy_Alerts checks prometheus.yaml and alerts.yaml with promtool, and runs the tests of the alerts.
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

// TestDeploy_Prometheus runs Prometheus with prometheus.yaml against the nodes of compose.yaml. Each panel of
// grafana.json must have data, the alerts must use existing metrics, and a killed node must trigger one.
func TestDeploy_Prometheus(t *testing.T) {
	t.Parallel()
	needs.Programs(t, "prometheus")
	d := deploy(t, composeContainers(t, "configs/deploy"))
	p := d.prometheus()
	d.eventually("three nodes are ready", func() bool { return d.count("/readyz") == 3 })
	for _, query := range panels(t) {
		d.eventually("there is data for "+query, func() bool {
			d.dht("put", "greeting", "hello")
			var found struct{ Result []any }
			return p.get("query?query="+url.QueryEscape(query), &found) && len(found.Result) > 0
		})
	}
	d.eventually("a queue is reported", func() bool {
		d.dht("work", "mail/", "--exec", "true", "--for", "1s")
		var found struct{ Result []any }
		return p.get("query?query=dht_queue_jobs", &found) && len(found.Result) == 3
	})
	d.eventually("no alert is raised", func() bool {
		rules := p.rules()
		return len(rules) > 10 && !slices.ContainsFunc(rules, func(r rule) bool {
			return r.State != "inactive" && r.Name != "DhtSlow" // nodes may be slow on a busy machine
		})
	})
	var metrics []string
	p.get("label/__name__/values", &metrics)
	for _, r := range p.rules() {
		for _, name := range regexp.MustCompile(`\b(dht|process)_\w+`).FindAllString(r.Query, -1) {
			if !slices.Contains(metrics, name) {
				t.Errorf("%s uses the metric %s, which no node exports", r.Name, name)
			}
		}
	}
	d.running[0].kill()
	d.eventually("an alert is about to be raised", func() bool {
		return slices.ContainsFunc(p.rules(), func(r rule) bool { return r.Name == "DhtNodeDown" && r.State == "pending" })
	})
}

// panels returns the queries of grafana.json, with Grafana's variables substituted.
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

// prometheus is the base URL of the API of a running Prometheus.
type prometheus string

// prometheus starts a Prometheus that scrapes the nodes every second, with its own login.
func (d *deployment) prometheus() prometheus {
	d.t.Helper()
	address, files := d.localize("prometheus", "0.0.0.0:9090"), map[string]string{}
	for _, name := range []string{"prometheus.yaml", "alerts.yaml"} {
		text := contents(d.t, repository(d.t, "configs/deploy/"+name))
		files["/etc/dht/"+name] = strings.ReplaceAll(text, "interval: 15s", "interval: 1s")
	}
	volumes := map[string]string{"/etc/dht": "files", "/data": "prometheus"}
	d.start(container{host: "admin", program: "sh", first: true, dir: "/etc/dht", volumes: volumes,
		args: []string{"-ec", "dht -c cluster.toml users add prometheus --role monitor > password; cp tls/ca.pem ."}})
	d.start(container{host: "prometheus", program: "prometheus", files: files, volumes: volumes,
		args: []string{"--config.file=/etc/dht/prometheus.yaml", "--storage.tsdb.path=/data",
			"--web.listen-address=" + address}})
	return prometheus("http://" + address + "/api/v1/")
}

// get decodes the API's response for path into data, and reports whether that succeeded.
func (p prometheus) get(path string, data any) bool {
	r, err := http.Get(string(p) + path)
	if err != nil {
		return false
	}
	defer r.Body.Close()
	return json.NewDecoder(r.Body).Decode(&struct{ Data any }{data}) == nil
}

// rule is an alerting rule, as Prometheus reports it.
type rule struct{ Name, Query, State string }

func (p prometheus) rules() (list []rule) {
	var found struct{ Groups []struct{ Rules []rule } }
	p.get("rules", &found)
	for _, group := range found.Groups {
		list = append(list, group.Rules...)
	}
	return list
}
