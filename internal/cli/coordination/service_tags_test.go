package coordination

import (
	"slices"
	"strings"
	"testing"
)

var tagCases = map[string][]string{
	"":                       nil,
	"a,b":                    {"a", "b"},
	"a=1,b=2":                {"a=1", "b=2"},
	"rule=Host(`a`,`b`),c=d": {"rule=Host(`a`,`b`)", "c=d"},
	"rule=Path(`/),`)":       {"rule=Path(`/),`)"},
	`entrypoints=a\,b`:       {"entrypoints=a,b"},
	`q="a b"`:                {`q="a b"`},
	`"a,b","c""d"`:           {"a,b", `c"d`},
	`"a" or "b"`:             {`"a" or "b"`},
	"it's,:),(":              {"it's", ":)", "("},
}

func TestTagFlag(t *testing.T) {
	var warnings strings.Builder
	for text, want := range tagCases {
		var got []string
		if err := (tagList{&got, &warnings}).Set(text); err != nil || !slices.Equal(got, want) || warnings.Len() > 0 {
			t.Errorf("%s: got %q (%v) and the warning %q, want %q", text, got, err, warnings.String(), want)
		}
	}
	l := tagList{new([]string), &warnings}
	if err := l.Set("rule=Host(`a`,`b`"); err == nil {
		t.Errorf("open bracket: got %q, want an error", l.GetSlice())
	}
	if err := l.Set("entrypoints=a,b"); err != nil || len(l.GetSlice()) != 2 || warnings.Len() == 0 {
		t.Errorf("list after an equals sign: got %q (%v) and the warning %q, want two tags and a warning", l.GetSlice(), err, warnings.String())
	}
}

func FuzzSplitTags(f *testing.F) {
	for text := range tagCases {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		tags, err := splitTags(text)
		if !strings.ContainsAny(text, `"\`) && err == nil && strings.Join(tags, ",") != text {
			t.Errorf("%q: got the tags %q, which are another text", text, tags)
		}
	})
}
