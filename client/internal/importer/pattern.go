package importer

import (
	"regexp"
	"sync"
)

// patterns holds the results of [compiled], by their text.
var patterns sync.Map

// compiled is like [regexp.MustCompile], but compiles each pattern only once. Package variables would slow down the
// start of every command. The pattern must not depend on the input, because it is kept for ever.
func compiled(pattern string) *regexp.Regexp {
	re, known := patterns.Load(pattern)
	if !known {
		re, _ = patterns.LoadOrStore(pattern, regexp.MustCompile(pattern))
	}
	return re.(*regexp.Regexp)
}
