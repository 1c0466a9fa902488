package doctor

import "testing"

func TestFrequentCollectionsNeedASettingAsCause(t *testing.T) {
	for state, want := range map[gcState]int{
		{cycles: 500, usedBytes: 100}:                                 0,
		{cycles: 500, usedBytes: 100, limitBytes: 1000, percent: 100}: 0,
		{cycles: 5, usedBytes: 100, limitBytes: 100}:                  0,
		{cycles: 500, usedBytes: 100, limitBytes: 100}:                1,
		{cycles: 500, percent: 1}:                                     1,
	} {
		e := &ownExamination{Doctor: new(Doctor)}
		e.checkGC(gcState{})
		e.checkGC(state)
		if len(e.all) != want {
			t.Errorf("%+v: %v", state, e.all)
		}
	}
}
