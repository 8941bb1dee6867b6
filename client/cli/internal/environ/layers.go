package environ

import (
	"bytes"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/term"
	"dht/events"
	"dht/events/util/prose"
)

// Layers are the settings of one program below several prefixes. Of two with the same name, the later layer's wins.
type Layers []*Config

// Source calls add for each item with a prefix, until that fails. It returns an error if an item may be missing.
type Source func(prefix string, add func(client.Item) error) error

// ReadLayers reads a layer for each prefix. It fails if one has no keys. For allowed, see [Config.Allowed].
func ReadLayers(prefixes, allowed []string, read Source) (layers Layers, _ error) {
	for _, prefix := range prefixes {
		// With app/ and app/prod/, the keys of the longer prefix are not settings of the shorter one too. Nor are those
		// of app/staging/. A lone app/ keeps them, and Check refuses them: a second flag may have been forgotten.
		nested := slices.DeleteFunc(slices.Clone(prefixes), func(other string) bool {
			return other == prefix || !strings.HasPrefix(other, prefix)
		})
		layer := &Config{Prefix: prefix, Allowed: allowed, SkipsFolders: len(nested) > 0}

		err := read(prefix, func(item client.Item) error {
			isUnder := func(other string) bool { return bytes.HasPrefix(item.Key, []byte(other)) }
			if slices.ContainsFunc(nested, isUnder) {
				return nil
			}
			return layer.Add(item)
		})
		if err != nil {
			return nil, err
		}
		if len(layer.Items) == 0 { // a typo must not leave the program with the defaults of another prefix
			return nil, fmt.Errorf("%w: no key begins with %q; list the keys with dht keys", events.ErrNotFound, prefix)
		}
		layers = append(layers, layer)
	}
	return layers, nil
}

// Check calls [Config.Check] for each layer.
func (l Layers) Check() error {
	for _, layer := range l {
		if err := layer.Check(); err != nil {
			return err
		}
	}
	return nil
}

// Merge returns the settings that win, sorted by name.
func (l Layers) Merge() (items []client.Item) {
	for _, layer := range slices.Backward(l) {
		items = append(items, layer.Items...)
	}
	slices.SortStableFunc(items, func(a, b client.Item) int { return strings.Compare(NameOf(a.Key), NameOf(b.Key)) })
	return slices.CompactFunc(items, func(a, b client.Item) bool { return NameOf(a.Key) == NameOf(b.Key) })
}

// Skipped returns the folders that the layers have left out, in order.
func (l Layers) Skipped() (folders []string) {
	for _, layer := range l {
		folders = slices.AppendSeq(folders, maps.Keys(layer.Folders))
	}
	slices.Sort(folders)
	return slices.Compact(folders)
}

// NameOf returns the form in which the system compares the name of a variable. Windows ignores its case.
func NameOf(name []byte) string {
	if runtime.GOOS == "windows" {
		return strings.ToUpper(string(name))
	}
	return string(name)
}

// NoteSkipped warns of the given folders of [Layers.Skipped], if there are any.
func NoteSkipped(a *app.App, folders []string) {
	if len(folders) > 0 {
		a.Cautionf("skipping %s, which no --prefix names", term.Visible(prose.List(folders)))
	}
}
