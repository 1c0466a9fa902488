package keyschema

import (
	"errors"
	"fmt"
	"math"
	"net/url"
	"strings"
)

// compiler converts a JSON Schema document to one [node] per subschema. It remembers only the first
// error.
type compiler struct {
	budget
	err    error
	schema *Schema
	// These fields depend on the JSON Schema version. idKeyword is "id" in draft 4, and "$id" in
	// later drafts. refOnly is true up to draft 7, where an object with "$ref" ignores its other
	// keywords.
	idKeyword string
	refOnly   bool

	nodes          map[*value]*node
	patterns       map[string]pattern
	targets        map[string]*value // by URL
	dynamicAnchors map[string]bool
	references     []reference
}

// Compile compiles a JSON Schema of draft 4 to 2020-12. It reads no file and opens no connection.
func Compile(document []byte) (*Schema, error) { return CompileMode(document, false) }

// CompileMode is like [Compile], but can enable strict mode. In strict mode, each stored value has
// exactly one type, numbers must use JSON syntax, and the keyword "format" is enforced.
func CompileMode(document []byte, strict bool) (*Schema, error) {
	if len(document) > MaxSize {
		return nil, errors.New("the schema is larger than 1 MiB")
	}
	c := &compiler{
		budget: budget{maxSteps}, schema: &Schema{strict: strict, selectors: map[string]bool{}}, idKeyword: "$id",
		nodes: map[*value]*node{}, patterns: map[string]pattern{}, dynamicAnchors: map[string]bool{},
	}
	root, err := c.parse(string(document))
	if err != nil {
		return nil, err
	}
	if v := root.byName["$schema"]; v != nil {
		c.selectDraft(v)
	}
	base := &url.URL{Scheme: "schema", Path: "/"}
	c.targets = map[string]*value{base.String(): root}
	c.schema.root = c.node(root, base, "false")
	c.link()
	if c.exhausted() {
		return nil, errTooComplex
	}
	if c.err != nil {
		return nil, c.err
	}
	return c.schema, nil
}

func (c *compiler) selectDraft(v *value) {
	_, draft, _ := strings.Cut(strings.TrimSuffix(c.text(v), "#"), "://json-schema.org/")
	switch draft {
	case "draft-04/schema":
		c.idKeyword, c.refOnly = "id", true
	case "draft-06/schema", "draft-07/schema":
		c.refOnly = true
	case "schema", "draft/2019-09/schema", "draft/2020-12/schema":
	default:
		c.fail(v, "expected draft 4, 6, 7, 2019-09 or 2020-12, such as https://json-schema.org/draft/2020-12/schema")
	}
}

func (c *compiler) stopped() bool { return c.err != nil || c.exhausted() }

func (c *compiler) fail(at *value, format string, args ...any) {
	if c.err == nil {
		c.err = fmt.Errorf("invalid schema at %s: %s", quote("/"+strings.Join(at.path(), "/")), fmt.Sprintf(format, args...))
	}
}

func (c *compiler) expect(ok bool, at *value, expected string) {
	if !ok {
		c.fail(at, "expected %s", expected)
	}
}

func (c *compiler) text(v *value) string {
	text, ok := v.data.(string)
	c.expect(ok, v, "a string")
	return text
}

func (c *compiler) texts(v *value) (out []string) {
	for _, item := range c.list(v) {
		out = append(out, c.declare(c.text(item)))
	}
	return out
}

func (c *compiler) declare(name string) string {
	c.schema.slashNames = c.schema.slashNames || strings.Contains(name, "/")
	return name
}

func (c *compiler) number(v *value) float64 {
	n, ok := v.number()
	c.expect(ok, v, "a number")
	return n
}

func (c *compiler) count(v *value) int {
	n := c.number(v)
	c.expect(n >= 0 && n == math.Trunc(n), v, "an integer of at least 0")
	return int(min(n, unlimited))
}

func (c *compiler) list(v *value) []*value {
	c.expect(v.jsonType() == "array", v, "a list")
	return v.children
}

func (c *compiler) members(v *value) []*value {
	c.expect(v.jsonType() == "object", v, "an object")
	return v.children
}

// ruleKeywords lists the JSON Schema keywords that restrict a value, except for references and
// "format".
const ruleKeywords = " type enum const allOf anyOf oneOf not if then else minimum maximum exclusiveMinimum exclusiveMaximum multipleOf " +
	"minLength maxLength pattern properties patternProperties additionalProperties unevaluatedProperties propertyNames required " +
	"minProperties maxProperties dependencies dependentRequired dependentSchemas items prefixItems additionalItems " +
	"unevaluatedItems contains minContains maxContains minItems maxItems uniqueItems "

// otherKeywords lists the keywords for references, and purely descriptive ones such as "title".
const otherKeywords = " $schema $id id $ref $defs definitions $anchor $dynamicRef $dynamicAnchor $recursiveRef $recursiveAnchor " +
	"$comment title description default examples deprecated readOnly writeOnly "

// noteIfIgnored adds a keyword without effect to [Schema.Ignored]. refOnly is true if a "$ref"
// beside the keyword disables all rules.
func (c *compiler) noteIfIgnored(keyword *value, refOnly bool) {
	isRule := strings.Contains(ruleKeywords, " "+keyword.name+" ") || c.format(keyword) != nil
	isOther := strings.Contains(otherKeywords, " "+keyword.name+" ") || strings.HasPrefix(keyword.name, "x-")
	switch {
	case isRule && refOnly:
		c.schema.ignored = append(c.schema.ignored, keyword.name+" beside $ref")
	case !isRule && !isOther:
		c.schema.ignored = append(c.schema.ignored, c.ignoredName(keyword))
	}
}

// node compiles the JSON subschema v. The last argument is the schema keyword under which v
// appears, such as "items".
func (c *compiler) node(v *value, base *url.URL, keyword string) *node {
	if n := c.nodes[v]; n != nil || !c.spend(10) {
		return n
	}
	n := &node{maxProperties: unlimited, minContains: 1, maxContains: unlimited}
	c.nodes[v] = n
	if allowed, ok := v.data.(bool); ok {
		if !allowed {
			n.forbiddenBy = keyword
		}
		return n
	}
	refOnly := c.refOnly && v.byName["$ref"] != nil
	if id := v.byName[c.idKeyword]; id != nil && (!refOnly || v.parent == nil) {
		base = c.identify(id, base)
	}
	for _, member := range c.members(v) {
		if c.stopped() {
			break
		}
		c.noteIfIgnored(member, refOnly)
		c.referenceKeyword(n, member, base)
		if !refOnly {
			c.combinationKeyword(n, member, base)
			c.mapKeyword(n, member, base)
			c.listKeyword(n, member, base)
			c.assertion(n, member)
		}
	}
	return n
}

func (c *compiler) nodeList(v *value, base *url.URL) (out []*node) {
	for _, item := range c.list(v) {
		out = append(out, c.node(item, base, v.name))
	}
	return out
}

func (c *compiler) combinationKeyword(n *node, v *value, base *url.URL) {
	switch v.name {
	case "type":
		c.types(n, v)
	case "allOf":
		n.allOf = c.nodeList(v, base)
	case "anyOf":
		n.anyOf = c.nodeList(v, base)
	case "oneOf":
		n.oneOf = c.nodeList(v, base)
	case "not":
		n.not = c.node(v, base, v.name)
	case "if":
		n.condition = c.node(v, base, v.name)
	case "then":
		n.then = c.node(v, base, v.name)
	case "else":
		n.otherwise = c.node(v, base, v.name)
	}
}

func (c *compiler) mapKeyword(n *node, v *value, base *url.URL) {
	switch v.name {
	case "properties":
		n.properties = map[string]*node{}
		for _, p := range c.members(v) {
			n.names, n.properties[p.name] = append(n.names, c.declare(p.name)), c.node(p, base, v.name)
		}
	case "patternProperties":
		for _, p := range c.members(v) {
			n.patternProperties = append(n.patternProperties, patternProperty{c.pattern(p, p.name), c.node(p, base, v.name)})
		}
	case "additionalProperties":
		n.additionalProperties = c.node(v, base, v.name)
	case "unevaluatedProperties":
		n.unevaluatedProperties, c.schema.unevaluated = c.node(v, base, v.name), true
	case "propertyNames":
		n.propertyNames = c.node(v, base, v.name)
	case "required":
		n.required = c.texts(v)
	case "minProperties":
		n.minProperties = c.count(v)
	case "maxProperties":
		n.maxProperties = c.count(v)
	case "dependencies", "dependentRequired", "dependentSchemas":
		for _, p := range c.members(v) {
			d := dependency{keyword: v.name, name: p.name, expected: "a value, because " + quote(p.name) + " is set"}
			if p.jsonType() == "array" {
				d.required = c.texts(p)
			} else {
				d.schema = c.node(p, base, v.name)
			}
			n.dependencies = append(n.dependencies, d)
		}
	default:
		return
	}
	n.describesMap = true
}

func (c *compiler) listKeyword(n *node, v *value, base *url.URL) {
	switch v.name {
	case "items", "prefixItems":
		if v.name == "items" && v.jsonType() != "array" {
			n.items = c.node(v, base, v.name)
		} else {
			n.prefixItems = c.nodeList(v, base)
		}
	case "additionalItems":
		if items := v.parent.byName["items"]; items != nil && items.jsonType() == "array" {
			n.items = c.node(v, base, v.name)
		}
	case "unevaluatedItems":
		n.unevaluatedItems, c.schema.unevaluated = c.node(v, base, v.name), true
	case "contains":
		n.contains = c.node(v, base, v.name)
	case "minContains":
		n.minContains = c.count(v)
	case "maxContains":
		n.maxContains = c.count(v)
	}
}
