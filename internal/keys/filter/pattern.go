package filter

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/expr-lang/expr/ast"
)

// Limits of the regular expressions of one filter. They bound the time and memory of [Compile].
const (
	// maxPattern is the maximum number of instructions of one compiled regular expression.
	maxPattern = 500
	// maxInstructions and maxBytes limit the total compiled size of all regular expressions in one
	// filter.
	maxInstructions, maxBytes = 2000, 2 << 20
	// maxClassCost limits the total cost of parsing the character classes of regular expressions,
	// such as [a-z]. It corresponds to about 30 ms; see [classCost].
	maxClassCost = 600_000
	// unicodeClassCost is what a Unicode character class such as \pL counts towards maxClassCost.
	// Such a class is slow to parse, because the regexp parser copies and sorts its character
	// ranges.
	unicodeClassCost = 2000
	// lastFolded is the highest Unicode code point that has both an upper-case and a lower-case
	// form.
	lastFolded = 0x1e943
)

var errLargePatterns = errors.New("the regular expressions are too large together; use fewer of them, or fewer repetitions")

// matches compiles the operator "matches".
func (c *compiler) matches(n *ast.BinaryNode) (term, error) {
	text, err := c.node(n.Left)
	if err != nil {
		return term{}, err
	}
	pattern, ok := n.Right.(*ast.StringNode)
	if !ok {
		return term{}, nodeError{n.Right, `matches requires a regular expression in quotes`}
	}
	re, instructions, err := c.pattern(pattern.Value)
	if err != nil {
		return term{}, nodeError{n.Right, err.Error()}
	}
	return term{kind: boolKind, eval: func(r *run) any {
		s, ok := r.eval(text).(string)
		return ok && r.search(re, instructions, s)
	}}, nil
}

// maxDirectSearch is the largest product of text length and instructions for which a search runs
// without interruption. Package regexp executes each instruction at most once per character.
const maxDirectSearch = 1 << 18

// search reports whether text contains a match of re. Each character is a step.
func (r *run) search(re *regexp.Regexp, instructions int, text string) bool {
	if len(text) <= maxDirectSearch/instructions {
		return r.advance(len(text)) && re.MatchString(text) // much faster than a reader
	}
	return re.MatchReader(timedText{text: strings.NewReader(text), meter: &r.meter})
}

// timedText is a text that ends when the evaluation exceeds a limit.
type timedText struct {
	text  *strings.Reader
	meter *meter
}

func (t timedText) ReadRune() (r rune, size int, err error) {
	if !t.meter.advance(1) {
		return 0, 0, t.meter.err
	}
	return t.text.ReadRune()
}

// pattern compiles a regular expression. Before it parses or compiles the expression, it checks the
// estimated cost of that work. The limits of package regexp are not enough, because they allow
// seconds of CPU time and hundreds of megabytes.
func (c *compiler) pattern(pattern string) (_ *regexp.Regexp, instructions int, _ error) {
	c.classCost += classCost(pattern)
	if c.classCost > maxClassCost {
		return nil, 0, errors.New(`the character classes are too large together; use fewer classes such as \pL, or smaller ranges with (?i)`)
	}
	parsed, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return nil, 0, err
	}
	if estimate := estimateInstructions(parsed); estimate > 4*maxPattern { // the exact number can be lower
		return nil, 0, fmt.Errorf("the regular expression has about %d instructions; the limit is %d", estimate, maxPattern)
	}
	program, err := syntax.Compile(parsed.Simplify())
	if err != nil {
		return nil, 0, err
	}
	instructions = len(program.Inst)
	if instructions > maxPattern {
		return nil, 0, fmt.Errorf("the regular expression has %d instructions; the limit is %d", instructions, maxPattern)
	}
	c.filter.bytes += bytesPerInstruction * int64(instructions)
	for i := range program.Inst {
		c.filter.bytes += 12 * int64(len(program.Inst[i].Rune)) // a class such as \pL has hundreds of ranges, and is copied
	}
	c.instructions += instructions
	if c.instructions > maxInstructions || c.filter.bytes > maxBytes {
		return nil, 0, errLargePatterns
	}
	re, err := regexp.Compile(pattern)
	return re, instructions, err
}

// estimateInstructions returns an upper bound for the number of instructions in a compiled regular
// expression.
func estimateInstructions(re *syntax.Regexp) int {
	size := 0
	for _, sub := range re.Sub {
		size += estimateInstructions(sub)
	}
	switch re.Op {
	case syntax.OpLiteral:
		return len(re.Rune)
	case syntax.OpConcat:
		return size
	case syntax.OpRepeat:
		// A repetition such as x{5} compiles to copies of x. The product cannot overflow, because
		// Go's parser allows at most 1,000 copies, even with nesting.
		return (size + 1) * max(1, re.Min, re.Max)
	}
	return size + len(re.Sub) + 1
}

// ignoreCase finds flags such as (?i), which make a regular expression case-insensitive.
var ignoreCase = regexp.MustCompile(`\(\?[msU]*i`)

// classCost returns an upper bound for the work of parsing the character classes of a regular
// expression, counted in characters. With the flag (?i), a range such as [a-z] is expensive: the
// parser looks up the other case of every character in it.
func classCost(pattern string) int {
	cost := unicodeClassCost * (strings.Count(pattern, `\p`) + strings.Count(pattern, `\P`))
	if !ignoreCase.MatchString(pattern) {
		return cost
	}
	for previous := rune(0); pattern != ""; {
		r, size := firstCharacter(pattern)
		if pattern[0] == '-' {
			last, _ := firstCharacter(pattern[1:])
			cost += int(max(0, min(last, lastFolded)-previous))
		}
		previous, pattern = r, pattern[size:]
	}
	return cost
}

// firstCharacter returns the first character of a regular expression, and its length in bytes.
func firstCharacter(pattern string) (r rune, size int) {
	// Decode only escapes like \x{10FFFF}. Other escapes stand for code points below 512, which
	// hardly affect the pattern's estimated cost.
	if rest, ok := strings.CutPrefix(pattern, `\x{`); ok {
		digits, _, closed := strings.Cut(rest, "}")
		if n, err := strconv.ParseUint(digits, 16, 21); err == nil && closed {
			return rune(n), len(`\x{}`) + len(digits)
		}
	}
	if strings.HasPrefix(pattern, `\\`) {
		return '\\', 2
	}
	return utf8.DecodeRuneInString(pattern)
}
