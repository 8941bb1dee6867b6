// Package prose formats values for use in sentences.
package prose

import "strings"

// List joins items as in a sentence: "a, b and c".
func List(items []string) string { return Join(items, "and") }

// Join is like [List] with any conjunction, such as "or".
func Join(items []string, conjunction string) string {
	last := len(items) - 1
	if last < 1 {
		return strings.Join(items, "")
	}
	return strings.Join(items[:last], ", ") + " " + conjunction + " " + items[last]
}
