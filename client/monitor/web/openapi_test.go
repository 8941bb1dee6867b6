package web_test

import (
	"encoding"
	"encoding/json"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"dht/client"
	"dht/client/monitor/web"
)

type apiDocument struct {
	OpenAPI    string
	Paths      map[string]map[string]json.RawMessage
	Components struct {
		Parameters map[string]apiParameter
		Schemas    map[string]*apiSchema
	}
}

type apiOperation struct {
	Parameters []apiParameter
	Responses  map[string]struct {
		Content map[string]struct{ Schema *apiSchema }
	}
}

type apiParameter struct {
	Ref      string `json:"$ref"`
	Name, In string
}

type apiSchema struct {
	Ref                         string `json:"$ref"`
	Type                        string
	Required                    []string
	Properties                  map[string]*apiSchema
	Items, AdditionalProperties *apiSchema
}

func fetchOpenAPI(t *testing.T) (p *page, doc apiDocument) {
	p = newPage(t, func(b *web.Backend) {
		mux := http.NewServeMux()
		mux.HandleFunc("GET /varz", func(http.ResponseWriter, *http.Request) {})
		b.NATS = mux
	})
	g := p.request("GET", "/v1/openapi.json", nil)
	if g.json(t, &doc); doc.OpenAPI != "3.1.0" || g.header.Get("Content-Type") != "application/json" {
		t.Fatalf("version %q, headers %v", doc.OpenAPI, g.header)
	}
	return p, doc
}

func (d apiDocument) operation(t *testing.T, route, method string) (op apiOperation, ok bool) {
	text, ok := d.Paths[route][strings.ToLower(method)]
	if ok {
		must(t, json.Unmarshal(text, &op))
	}
	return op, ok
}

// Every route that the package's source names is in the document, and no other.
func TestOpenAPI_Routes(t *testing.T) {
	_, doc := fetchOpenAPI(t)
	documented := map[string]bool{}
	for route := range doc.Paths {
		fixed, _, _ := strings.Cut(route, "{")
		documented[fixed] = true
	}
	files, err := filepath.Glob("*.go")
	must(t, err)
	literal, served := regexp.MustCompile(`"(?:[A-Z]+ )?(/[a-z][^" ]*)"`), map[string]bool{}
	for _, file := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
		source, err := os.ReadFile(file)
		must(t, err)
		for _, match := range literal.FindAllSubmatch(source, -1) {
			served[string(match[1])] = true
		}
	}
	delete(served, "/v1/") // prefixes, not routes
	delete(served, "/nats")
	if !maps.Equal(served, documented) {
		t.Errorf("served: %v\ndocumented: %v", slices.Sorted(maps.Keys(served)), slices.Sorted(maps.Keys(documented)))
	}
}

// The server accepts exactly the documented methods and query parameters. Its errors list both.
func TestOpenAPI_MethodsAndParameters(t *testing.T) {
	p, doc := fetchOpenAPI(t)
	for route := range doc.Paths {
		url := strings.NewReplacer("{key}", "k", "{report}", "varz").Replace(route)
		for _, method := range []string{"GET", "PUT", "DELETE", "POST", "PATCH"} {
			op, documented := doc.operation(t, route, method)
			g := p.request(method, url+"?undocumented=1", nil)
			switch {
			case !documented:
				if g.status != http.StatusMethodNotAllowed && route != "/healthz" && route != "/readyz" {
					t.Errorf("%s %s is not documented, and returns %d", method, route, g.status)
				}
			case !strings.HasPrefix(route, "/v1/"):
				if g.status != http.StatusOK {
					t.Errorf("%s %s: %d %s, want 200", method, route, g.status, g.body)
				}
			default:
				var f web.Failure
				g.json(t, &f)
				_, list, _ := strings.Cut(f.Error, "the parameters are ")
				got := slices.Sorted(strings.FieldsSeq(strings.ReplaceAll(list, ",", "")))
				if want := doc.queryParameters(op); g.status != http.StatusBadRequest || !slices.Equal(got, want) {
					t.Errorf("%s %s: %d %s; documented: %v", method, route, g.status, g.body, want)
				}
			}
		}
	}
}

func (d apiDocument) queryParameters(op apiOperation) (names []string) {
	for _, p := range op.Parameters {
		if p.Ref != "" {
			p = d.Components.Parameters[path.Base(p.Ref)]
		}
		if p.In == "query" {
			names = append(names, p.Name)
		}
	}
	slices.Sort(names)
	return names
}

// The schemas have the fields and types of the Go values that the server encodes.
func TestOpenAPI_Schemas(t *testing.T) {
	_, doc := fetchOpenAPI(t)
	for _, tt := range []struct {
		method, route, status string
		value                 any
	}{
		{"GET", "/v1/status", "200", web.Status{}},
		{"GET", "/v1/keys", "200", web.Listing{}},
		{"GET", "/v1/explain/{key}", "200", client.ExplainReport{}},
		{"GET", "/v1/history/{key}", "200", web.KeyHistory{}},
		{"GET", "/v1/changes", "200", web.RecentChanges{}},
		{"POST", "/v1/restore/preview", "200", web.RestorePreview{}},
		{"POST", "/v1/restore/apply", "200", web.RestoreResult{}},
		{"PUT", "/v1/keys/{key}", "200", client.WriteReport{}},
		{"DELETE", "/v1/keys/{key}", "200", client.WriteReport{}},
		{"GET", "/v1/keys/{key}", "404", web.Failure{}},
	} {
		op, _ := doc.operation(t, tt.route, tt.method)
		doc.compare(t, tt.route, op.Responses[tt.status].Content["application/json"].Schema, reflect.TypeOf(tt.value))
	}
}

func (d apiDocument) compare(t *testing.T, at string, s *apiSchema, typ reflect.Type) {
	if s != nil && s.Ref != "" {
		s = d.Components.Schemas[path.Base(s.Ref)]
	}
	if s == nil {
		t.Errorf("%s is not documented", at)
		return
	}
	if typ.Kind() == reflect.Pointer {
		typ = typ.Elem()
	}
	want := "integer"
	switch kind := typ.Kind(); {
	case kind == reflect.String, typ == reflect.TypeFor[[]byte](),
		typ.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		want = "string"
	case typ.Implements(reflect.TypeFor[json.Marshaler]()): // several types
		want = ""
	case kind == reflect.Bool:
		want = "boolean"
	case kind == reflect.Float64:
		want = "number"
	case kind == reflect.Slice:
		want = "array"
		d.compare(t, at+"[]", s.Items, typ.Elem())
	case kind == reflect.Map:
		want = "object"
		d.compare(t, at+".*", s.AdditionalProperties, typ.Elem())
	case kind == reflect.Struct:
		want = "object"
		d.compareFields(t, at, s, typ)
	}
	if s.Type != want {
		t.Errorf("%s is documented as %q, want %q", at, s.Type, want)
	}
}

func (d apiDocument) compareFields(t *testing.T, at string, s *apiSchema, typ reflect.Type) {
	left := maps.Clone(s.Properties)
	for _, f := range reflect.VisibleFields(typ) {
		name, omit, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous || !f.IsExported() || name == "-" {
			continue
		}
		d.compare(t, at+"."+name, s.Properties[name], f.Type)
		if required := slices.Contains(s.Required, name); required != (omit == "") {
			t.Errorf("%s.%s: documented as required: %v", at, name, required)
		}
		delete(left, name)
	}
	for name := range left {
		t.Errorf("%s.%s is documented, but does not exist", at, name)
	}
}
