package render

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// These patterns match the parts of a consul-template argument that select a datacenter (@dc1) or a
// scope (such as ?ns=).
var (
	datacenterSuffix = regexp.MustCompile(`@([\w-]*)$`)
	scopeQuery       = regexp.MustCompile(`\?(ns|partition|peer|sameness-group)=`)
)

var errNoScopes = errors.New("a cluster has no namespaces, partitions or distances; remove the part that starts with ? or ~")

// cutDatacenter removes the datacenter from a consul-template argument: "app/port@dc1" becomes
// "app/port". It fails for another datacenter, and for options such as ?ns=.
//
// Keys can contain "@" and "?" too, so ignore the error if the whole argument is an existing key.
func (t *Template) cutDatacenter(argument string) (string, error) {
	rest, match := argument, datacenterSuffix.FindStringSubmatch(argument)
	switch i := strings.LastIndexByte(argument, '@'); {
	case i >= 0 && t.Datacenter != "" && strings.EqualFold(argument[i+1:], t.Datacenter): // the name can contain dots
		rest = argument[:i]
	case match == nil:
	case match[1] == "":
		return argument, errors.New("the datacenter after @ is empty")
	case t.Datacenter == "":
		return argument, fmt.Errorf("%s selects a datacenter; if it means this cluster, specify --datacenter %s", match[0], match[1])
	default:
		return argument, fmt.Errorf("%s selects another datacenter than %s, and a template can read only one cluster", match[0], t.Datacenter)
	}
	if scopeQuery.MatchString(rest) {
		return rest, errNoScopes
	}
	return rest, nil
}
