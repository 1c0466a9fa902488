package machine

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// From feature level 4 on, the state contains the rules that define which keys hold secrets. Only
// clients evaluate these rules.
//
//	command = remove (1 byte) rules
//	section = rules
//	rules   = n prefix… n pattern…

// SecretKeys returns the rules that select the keys with secret values. The caller must not modify
// them.
func (m *Machine) SecretKeys() keyclass.SecretRules { return m.config.Load().secrets }

// EncodeSecretKeys encodes a command that adds or removes the rules r. These rules say which keys
// have secret values.
func EncodeSecretKeys(dst []byte, r keyclass.SecretRules, remove bool) []byte {
	return appendSecretKeys(append(dst, byte(kindSecretKeys), 0, boolByte(remove)), r)
}

func appendSecretKeys(dst []byte, r keyclass.SecretRules) []byte {
	for _, list := range r.Lists() {
		dst = binary.AppendUvarint(dst, uint64(len(*list)))
		for _, text := range *list {
			dst = appendBytes(dst, text)
		}
	}
	return dst
}

func (m *Machine) runSecretKeys(d *decoder) any {
	remove, change := d.byte() == 1, keyclass.SecretRules{}
	for _, list := range change.Lists() {
		for n := d.count(1); n > 0 && d.err == nil; n-- {
			*list = append(*list, string(d.bytes()))
		}
	}
	if d.end() != nil {
		return nil
	}
	if err := m.requireLevel(Level4, "a rule for secret keys"); err != nil {
		return err
	}
	c := *m.config.Load()
	for i, list := range c.secrets.Lists() {
		if err := changeSecretList(list, *change.Lists()[i], remove); err != nil {
			return err
		}
	}
	m.applied.hash.bytes(appendSecretKeys(nil, c.secrets))
	m.setConfig(&c)
	m.audit("secret-keys change", "", fmt.Sprintf("prefixes %q, patterns %q", c.secrets.Prefixes, c.secrets.Patterns))
	return m.headerResult()
}

func changeSecretList(list *[]string, texts []string, remove bool) error {
	*list = slices.Clone(*list)
	for _, text := range texts {
		at, exists := slices.BinarySearch(*list, text)
		validLength := text != "" && len(text) <= keyclass.MaxSecretRuleBytes
		printable := utf8.ValidString(text) && !strings.ContainsFunc(text, unicode.IsControl)
		switch {
		case !validLength || !printable:
			return kv.Errorf(kv.InvalidArgument, "invalid prefix or pattern %.80q: must be 1 to %d bytes of UTF-8 without control characters",
				text, keyclass.MaxSecretRuleBytes)
		case remove && !exists:
			return kv.Errorf(kv.NotFound, "no rule for secret keys has the text %q; nothing was changed", text)
		case remove:
			*list = slices.Delete(*list, at, at+1)
		case exists:
		case len(*list) == keyclass.MaxSecretRules:
			return kv.Errorf(kv.InvalidArgument, "too many rules for secret keys: at most %d prefixes and %[1]d patterns", keyclass.MaxSecretRules)
		default:
			*list = slices.Insert(*list, at, text)
		}
	}
	return nil
}

func (c *stateSnapshot) readSecretKeys(s *sectionReader) {
	for _, list := range c.config.secrets.Lists() {
		s.repeat(keyclass.MaxSecretRules, func() { *list = append(*list, string(s.bytes(keyclass.MaxSecretRuleBytes))) })
	}
}
