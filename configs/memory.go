package configs

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/dustin/go-humanize"

	"dht/events"
)

// thousands matches an ambiguous number, whose separator could mark decimals or thousands.
var thousands = regexp.MustCompile(`^\s*(\d{1,3})[.,](\d{3})\s*([A-Za-z]*)\s*$`)

// parseSize reads "64MB" (10^6 bytes each) or "64MiB".
func parseSize(key, text string) (int64, error) {
	if text == "" {
		return 0, nil
	}

	if parts := thousands.FindStringSubmatch(text); parts != nil {
		fraction := strings.TrimRight(parts[1]+"."+parts[2], "0")
		return 0, fmt.Errorf("%w: %s = %q is ambiguous: write \"%s%s%s\" or \"%s%[6]s\"", events.ErrConfig, key, text,
			parts[1], parts[2], parts[3], strings.TrimRight(fraction, "."))
	}
	if strings.Count(text, ",") == 1 { // the library would ignore the comma
		return 0, fmt.Errorf("%w: %s = %q: write %q", events.ErrConfig, key, text, strings.Replace(text, ",", ".", 1))
	}

	n, err := humanize.ParseBytes(text)
	if err != nil || n < 1<<20 || n > 1<<50 {
		return 0, fmt.Errorf("%w: %s = %q: write a size of at least 1MiB, as in \"64MB\"", events.ErrConfig, key, text)
	}
	return int64(n), nil
}
