package render

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// The parts of an argument with which consul-template selects a datacenter, and a namespace or the like.
var (
	datacenterSuffix = regexp.MustCompile(`@([\w-]*)$`)
	scopeQuery       = regexp.MustCompile(`\?(ns|partition|peer|sameness-group)=`)
)

var errNoScopes = errors.New("a cluster has no namespaces, partitions or distances; remove the part that starts with ? or ~")

// cutDatacenter removes the datacenter of this cluster from an argument. If the argument selects other data, the
// error says so. It is the result of a function unless a key has this very name.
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
