package keyschema

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"
)

// reference is a "$ref" whose target may not be compiled yet.
type reference struct {
	from *node
	at   *value
	base *url.URL
}

func (c *compiler) referenceKeyword(n *node, v *value, base *url.URL) {
	switch v.name {
	case "$ref", "$dynamicRef", "$recursiveRef":
		c.references = append(c.references, reference{n, v, base})
	case "$defs", "definitions":
		for _, definition := range c.members(v) {
			c.node(definition, base, "$ref")
		}
	case "$anchor":
		c.register(base, c.text(v), v.parent)
	case "$dynamicAnchor", "$recursiveAnchor":
		// Reject two JSON Schema dynamic anchors with the same name. With unique names, $dynamicRef
		// can be resolved like a plain $ref.
		name := fmt.Sprint(v.data)
		if c.dynamicAnchors[name] && v.data != false {
			c.fail(v, "several dynamic anchors with the same name are not supported")
		}
		c.dynamicAnchors[name] = true
		c.register(base, name, v.parent)
	}
}

// address returns the key in targets.
func (c *compiler) address(resource *url.URL, anchor string) string {
	address := strings.TrimSuffix(resource.String()+"#"+anchor, "#")
	c.spend(len(address) / bytesPerStep)
	return address
}

func (c *compiler) register(resource *url.URL, anchor string, v *value) {
	if address := c.address(resource, anchor); c.targets[address] == nil {
		c.targets[address] = v
	}
}

func (c *compiler) parseURL(v *value, base *url.URL) (resource *url.URL, fragment string) {
	resource, err := base.Parse(c.text(v))
	if err != nil {
		c.fail(v, "expected a URL")
		return base, ""
	}
	c.spend(len(base.Path) / bytesPerStep)
	fragment, resource.Fragment = resource.Fragment, ""
	return resource, fragment
}

// identify registers a subschema under its ID, and returns the base URL for the references inside
// this subschema.
func (c *compiler) identify(id *value, base *url.URL) *url.URL {
	resource, anchor := c.parseURL(id, base)
	c.register(resource, "", id.parent)
	c.register(resource, anchor, id.parent)
	return resource
}

// link resolves all references of the schema. It rejects a cycle that would validate the same value
// forever. A cycle is allowed if it descends into a property or a list item.
func (c *compiler) link() {
	for i := 0; i < len(c.references) && !c.stopped(); i++ { // a target can add references
		c.resolve(c.references[i])
	}
	finished := map[*node]bool{}
	for _, r := range c.references {
		if !c.stopped() && !c.finish(r.from, finished, 0) {
			c.fail(r.at, "the reference leads to an endless cycle")
		}
	}
	for _, n := range c.nodes {
		if !c.stopped() {
			c.finish(n, finished, 0)
		}
	}
}

func (c *compiler) resolve(r reference) {
	resource, fragment := c.parseURL(r.at, r.base)
	target := c.targets[c.address(resource, "")]
	if target == nil {
		c.fail(r.at, `%s refers to another file or a remote schema; copy that schema into "$defs"`, quote(c.text(r.at)))
		return
	}
	if pointer, ok := strings.CutPrefix(fragment, "/"); ok {
		target = follow(target, pointer)
	} else {
		target = c.targets[c.address(resource, fragment)]
	}
	if target == nil {
		c.fail(r.at, "%s does not exist", quote(c.text(r.at)))
		return
	}
	r.from.allOf = append(r.from.allOf, c.node(target, resource, r.at.name))
}

// follow returns the target of a JSON pointer (RFC 6901), or nil.
func follow(v *value, pointer string) *value {
	for name := range strings.SplitSeq(pointer, "/") {
		if i, err := strconv.Atoi(name); err == nil && v.byName == nil && i >= 0 && i < len(v.children) {
			v = v.children[i]
			continue
		}
		v = v.byName[strings.ReplaceAll(strings.ReplaceAll(name, "~1", "/"), "~0", "~")]
		if v == nil {
			return nil
		}
	}
	return v
}

// finish follows keywords such as "allOf" to find out whether the schema n describes a JSON object,
// and sets n.describesMap. It returns false if the subschemas form a cycle or are nested too
// deeply.
func (c *compiler) finish(n *node, finished map[*node]bool, nesting int) bool {
	if done, started := finished[n]; started {
		return done
	}
	if nesting == maxNesting {
		c.exhaust()
		return false
	}
	finished[n] = false
	for _, next := range n.inPlace() {
		if !c.finish(next, finished, nesting+1) {
			return false
		}
		n.describesMap = n.describesMap || next.describesMap
	}
	finished[n] = true
	return true
}
