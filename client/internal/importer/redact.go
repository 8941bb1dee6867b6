package importer

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// The input may hold passwords, and the output of a deployment is kept in logs. This file words the causes of errors
// without the text that the parsing libraries would quote.

// describeFirstRune describes the first character of text. It quotes only punctuation and control characters, which
// explain a syntax error.
func describeFirstRune(text []byte) string {
	r, n := utf8.DecodeRune(text)
	switch {
	case unicode.IsLetter(r):
		return "a letter"
	case unicode.IsDigit(r):
		return "a digit"
	case r == '"':
		return "a quote"
	}
	return strconv.Quote(string(text[:n]))
}

// unmarshalError replaces an error of encoding/json that quotes the input. It returns other errors unchanged.
func unmarshalError(err error) error {
	// This comes first, because an UnmarshalTypeError wraps it.
	if corrupt, ok := errors.AsType[base64.CorruptInputError](err); ok {
		return corrupt
	}
	if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && mismatch.Field != "" {
		name, _, _ := strings.Cut(mismatch.Field, ".") // without the index of an element
		return fmt.Errorf("the field %q has the wrong type, or is out of range", strings.ToLower(name))
	}

	switch {
	case errors.As(err, new(*json.SyntaxError)):
		return errors.New("invalid JSON")
	case strings.HasPrefix(err.Error(), "json: "): // such as an invalid json.Number, whose error has no type
		return errors.New("a value has the wrong type")
	}
	return err
}

// tomlCause returns the message of the TOML library without the character or the number that it quotes.
func tomlCause(err error) string {
	// The pattern matches as in "but got U+0061 'a'" and `: strconv.ParseFloat: parsing "1e999"`.
	quoted := regexp.MustCompile(`( but got|:)? U\+[[:xdigit:]]+( '.')?|: strconv\..*`)
	return quoted.ReplaceAllString(strings.TrimPrefix(err.Error(), "toml: "), "")
}
