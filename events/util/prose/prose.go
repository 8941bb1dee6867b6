// Package prose formats values for use in sentences.
package prose

import (
	"fmt"
	"slices"
	"strings"
)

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

// Count formats a count with the singular or the plural: "1 copy", "2 copies".
func Count(n int, one, many string) string { return fmt.Sprintf("%d %s", n, Form(n, one, many)) }

// Form returns the singular or the plural, whichever suits the count n.
func Form(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

// AnyOf joins items with "or", and shortens a long list: "a, b, c, d or one of 2 others".
func AnyOf(items []string) string {
	const maxItems = 5
	if len(items) > maxItems {
		shown := slices.Clone(items[:maxItems-1])
		items = append(shown, fmt.Sprintf("one of %d others", len(items)-len(shown)))
	}
	return Join(items, "or")
}
