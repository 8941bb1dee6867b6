package importer

import (
	"fmt"
	"strings"

	"dht/events/util/textfile"
)

// variables expands the references in the lines of a .env file. Shells and the dotenv libraries that expand anything
// agree on ${NAME} after a line that sets NAME. Other forms depend on the program or on its environment, and are
// refused. A $ that cannot refer to the file stays as it is, because passwords have those.
type variables struct {
	options  *Options
	isInFile map[string]bool   // the names that any line sets
	values   map[string][]byte // of the lines so far
	inserted int               // bytes that references have added to the file
}

const (
	errUnknownName lineProblem = "has a reference that cannot be expanded, because it is not ${NAME}, " +
		"or no earlier line has stored that name: write its value, or use single quotes to keep the text"
	errBareName lineProblem = "has $ before a name that the file sets: " +
		"write ${NAME} for the value of an earlier line, or use single quotes to keep the text"
)

// errLongExpansion bounds the memory for a file whose lines each repeat the previous one several times.
var errLongExpansion = fmt.Errorf("the references expand to more than %d MiB: split the file", maxObject>>20)

func newVariables(lines []textfile.EnvLine, o *Options) *variables {
	v := &variables{options: o, isInFile: map[string]bool{}, values: map[string][]byte{}}
	for _, l := range lines {
		v.isInFile[l.Name] = true
	}
	return v
}

// assign returns the expanded value of a line, and records it for later lines.
func (v *variables) assign(l textfile.EnvLine) ([]byte, error) {
	value, err := v.expand(l)
	if err != nil {
		// If this line is skipped, later ones must not get the value that it was to replace.
		delete(v.values, l.Name)
		return nil, err
	}

	v.values[l.Name] = value
	return value, nil
}

func (v *variables) expand(l textfile.EnvLine) ([]byte, error) {
	value := []byte{}
	copied := 0 // bytes of l.Value
	keepsDollar := false
	lastBrace := strings.LastIndexByte(l.Value, '}')
	lastParenthesis := strings.LastIndexByte(l.Value, ')')

	for _, at := range l.References {
		reference := l.Value[at[0]:at[1]]
		name, hasBraces := strings.CutSuffix(strings.TrimPrefix(reference, "${"), "}")
		earlier, isSet := v.values[name]
		isNested := reference == "${" && lastBrace >= at[1]
		isCommand := reference == "$(" && lastParenthesis >= at[1]

		switch {
		case hasBraces && isSet:
			v.inserted += len(earlier)
			if v.inserted > maxObject {
				return nil, errLongExpansion
			}
			value = append(append(value, l.Value[copied:at[0]]...), earlier...)
			copied = at[1]
		case hasBraces, isNested, isCommand:
			return nil, errUnknownName
		case v.isInFile[reference[len("$"):]]:
			return nil, errBareName
		default:
			keepsDollar = true
		}
	}

	if keepsDollar {
		v.options.warn("kept a $ in line %d as text, because it names nothing in the file; "+
			"if that is right, use single quotes", l.Number)
	}
	return append(value, l.Value[copied:]...), nil
}
