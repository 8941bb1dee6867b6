package web

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"
)

//go:embed assets
var assets embed.FS

//go:embed openapi.json
var openAPI []byte

func serveOpenAPI(w http.ResponseWriter, r *http.Request) {
	// This route takes no parameters, so query rejects any that are given.
	if _, err := query(r); err != nil {
		fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(openAPI) // the client may be gone
}

// contentTypes makes responses independent of the machine's MIME tables.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".svg":  "image/svg+xml",
	".png":  "image/png",
}

// asset serves one embedded file. Browsers cache it, and revalidate it on each use.
type asset struct {
	name    string
	kind    string
	content []byte
	tag     string
}

func (a *asset) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", pagePolicy)
	h.Set("Content-Type", a.kind)
	h.Set("Cache-Control", "no-cache")
	h.Set("ETag", a.tag)
	r.Header.Del("Range") // many overlapping ranges would make a long response for a client without a login
	http.ServeContent(w, r, a.name, time.Time{}, bytes.NewReader(a.content))
}

// isAsset reports whether urlPath is exactly that of a file of the web UI.
func isAsset(urlPath string) bool {
	info, err := fs.Stat(assets, strings.TrimPrefix(urlPath, "/"))
	return urlPath == "/" || err == nil && !info.IsDir()
}

// mountAssets serves index.html at / and every file below /assets/.
func mountAssets(mux *http.ServeMux) error {
	return fs.WalkDir(assets, "assets", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := assets.ReadFile(name)
		if err != nil {
			return err
		}
		kind, known := contentTypes[path.Ext(name)]
		if !known {
			return fmt.Errorf("%s: unknown content type", name)
		}

		a := &asset{name, kind, content, fmt.Sprintf("\"%x\"", sha256.Sum256(content))}
		mux.Handle("GET /"+name, a)
		if name == "assets/index.html" {
			mux.Handle("GET /{$}", a)
		}
		return nil
	})
}
