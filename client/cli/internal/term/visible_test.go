package term

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/charmbracelet/x/ansi"
)

// hostile sets the window title, switches to red with an 8-bit escape, reverses the text direction and starts a new
// line.
const hostile = "\x1b]0;title\a\u009b31m\u202e\x7f\n\r"

// hasControls reports whether out contains terminal controls other than newlines and colours.
func hasControls(out string) bool {
	return strings.ContainsFunc(strings.ReplaceAll(ansi.Strip(out), "\n", ""), hidden) ||
		strings.Contains(out, "\x1b]") || strings.Contains(out, "\u009b")
}

func TestEscaped(t *testing.T) {
	for text, want := range map[string]string{
		"":                "",
		`as "it" is \ 日本`: `as "it" is \ 日本`,
		hostile:           `\x1b]0;title\a\u009b31m\u202e\x7f\n\r`,
		"\xff\xfe\ufffd":  `\xff\xfe` + "\ufffd",
	} {
		if got := Visible(text); got != want {
			t.Errorf("Visible(%q) = %s, want %s", text, got, want)
		}
	}
	if got := Escaped("a\n\tb\r\n", "\n\t"); got != "a\n\tb\\r\n" {
		t.Errorf("got %q, want newlines and tabs to be kept", got)
	}
}

// TestWriteJSON checks that a JSON line decodes to the original text and is safe to show in a terminal.
func TestWriteJSON(t *testing.T) {
	for _, text := range []string{"plain <b> 日本", hostile, "\U000e0001 a tag \U0001f600"} {
		var out bytes.Buffer
		if err := WriteJSON(&out, map[string]string{"key": text}); err != nil {
			t.Fatal(err)
		}
		var back map[string]string
		if err := json.Unmarshal(out.Bytes(), &back); err != nil || back["key"] != text {
			t.Errorf("%s is read back as %q: %v", &out, back, err)
		}
		if strings.Count(out.String(), "\n") != 1 || hasControls(out.String()) {
			t.Errorf("the output has terminal controls: %q", &out)
		}
	}
}

// TestEscapedJSON_ForPowerShell checks that JSON escaped for any code page decodes to the original text.
func TestEscapedJSON_ForPowerShell(t *testing.T) {
	got, back := escapedJSON([]byte(`"Zürich 日本 😀"`), isForeign), ""
	if err := json.Unmarshal(got, &back); err != nil || back != "Zürich 日本 😀" || strings.ContainsFunc(string(got), isForeign) {
		t.Errorf("%s is read back as %q, %v", got, back, err)
	}
}

func TestLegible_OrdinaryWriting(t *testing.T) {
	for text, wantQuotes := range map[string]bool{
		"می\u200cخواهم":  false,
		"PDF\u200cها":    false,
		"山田\u3000太郎":     false,
		"👩🏽\u200d💻":      false,
		"🏳\ufe0f\u200d🌈": false,
		"\U0001fae9":     false,
		"🏴\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f": false,

		"ad\u200dmin": true,
		"admin\u200c": true,
		"a\u200bb":    true,
		"a\U000e0067": true,
		"سلام\u200f":  true,
		"سلام\u202e":  true,
		"\u2066سلام":  true,
		"山\t田":        true,
		"\xff":        true,
	} {
		if got := Legible([]byte(text)); (got != text) != wantQuotes {
			t.Errorf("Legible(%q) = %s", text, got)
		}
	}
}
