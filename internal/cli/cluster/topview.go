package cluster

import (
	"fmt"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/kv"
)

// topColumn is a column of the table. On a narrow screen, columns with a high rank are
// omitted first.
type topColumn struct {
	header string
	rank   int
	text   func(*topMember) string
	// warn reports whether to highlight the value. If warn is nil, the value is never
	// highlighted.
	warn func(*topMember) bool
}

var topColumns = []topColumn{
	{"NAME", 0, func(m *topMember) string { return m.Name }, nil},
	{"ROLE", 0, roleText, func(m *topMember) bool { return !m.Answered || len(m.Wrong) > 0 }},
	{"WRITE/S", 0, func(m *topMember) string { return formatNumber(m.WriteRate) }, nil},
	{"READ/S", 0, func(m *topMember) string { return formatNumber(m.ReadRate) }, nil},
	{"FAIL/S", 4, func(m *topMember) string { return formatNumber(m.FailRate) }, func(m *topMember) bool { return m.FailRate > 0 }},
	{"W P50", 5, func(m *topMember) string { return formatLatency(m.Write.P50) }, nil},
	{"W P99", 1, func(m *topMember) string { return formatLatency(m.Write.P99) }, nil},
	{"R P50", 6, func(m *topMember) string { return formatLatency(m.Read.P50) }, nil},
	{"R P99", 2, func(m *topMember) string { return formatLatency(m.Read.P99) }, nil},
	{"LOG P99", 2, func(m *topMember) string { return formatLatency(m.Log.P99) }, nil},
	{"LAG", 1, lagText, func(m *topMember) bool { return m.LagMillis >= time.Second.Milliseconds() }},
	{"WAIT", 4, func(m *topMember) string { return formatNumber(float64(m.Waiting)) }, nil},
	{"SEND", 6, func(m *topMember) string { return output.FormatBytes(m.Queued) }, nil},
	{"CONN", 4, func(m *topMember) string { return formatNumber(float64(m.Connections)) }, nil},
	{"WATCH", 5, func(m *topMember) string { return formatNumber(float64(m.Watches)) }, nil},
	{"CPU", 3, func(m *topMember) string { return fmt.Sprintf("%.0f%%", m.Processor*100) }, nil},
	{"MEM", 3, func(m *topMember) string { return output.FormatBytes(m.Resident) }, nil},
	{"FREE", 5, func(m *topMember) string { return output.FormatBytes(m.DiskFree) }, nil},
	{"LEADERS", 7, func(m *topMember) string { return fmt.Sprint(m.LeaderChanges) }, nil},
	{"UP", 7, func(m *topMember) string { return kv.FormatDuration(time.Duration(m.UpMillis) * time.Millisecond) }, nil},
}

// fixedColumns is the number of leading table columns that are filled even if a member does not
// respond. These columns are left-aligned.
const fixedColumns = 2

func roleText(m *topMember) string {
	if m.Answered {
		return m.Role
	}
	return silenceText(m.SilentMillis)
}

// minShownLag is the smallest replication lag that is displayed as a duration.
const minShownLag = 100 * time.Millisecond

func lagText(m *topMember) string {
	if m.LagMillis < minShownLag.Milliseconds() {
		return formatNumber(float64(m.LagEntries))
	}
	return formatNumber(float64(m.LagEntries)) + " " + kv.FormatDuration(time.Duration(m.LagMillis)*time.Millisecond)
}

func formatLatency(n int64) string {
	if n == 0 {
		return "-"
	}
	return formatMicros(n)
}

// formatNumber returns a number with about three digits.
func formatNumber(n float64) string {
	switch {
	case n == 0:
		return "0"
	case n < 0.95:
		return fmt.Sprintf("%.1f", n)
	case n < 9999.5:
		return fmt.Sprintf("%.0f", n)
	case n < 99_950:
		return fmt.Sprintf("%.1fk", n/1e3)
	case n < 999_500:
		return fmt.Sprintf("%.0fk", n/1e3)
	}
	return fmt.Sprintf("%.1fM", n/1e6)
}

// topScreen renders a topView as text.
type topScreen struct {
	width, height int // 0 means no limit
	colour, utf8  bool
	order         topOrder
	// rates contains the write rates of the latest intervals, oldest first.
	rates     []float64
	footer    string // the last line
	lastError string // of the last request; empty if it succeeded
}

// Terminal control sequences for text styles.
const (
	bold, red, yellow, dim = "\x1b[1m", "\x1b[31m", "\x1b[33m", "\x1b[2m"
	resetStyle             = "\x1b[0m"
)

func (s *topScreen) paint(style, text string) string {
	if !s.colour || style == "" {
		return text
	}
	return style + text + resetStyle
}

func (s *topScreen) lines(v *topView) []string {
	var out []string
	state := ""
	if !v.Health.Serving {
		state = red
	}
	clock := v.Time.Format(time.TimeOnly)
	title := s.truncate("concord  "+v.Health.Summary, len(clock)+2)
	gap := 2
	if s.width > 0 {
		gap = max(2, s.width-utf8.RuneCountInString(title)-len(clock))
	}
	out = append(out, s.paint(bold+state, title)+strings.Repeat(" ", gap)+clock)
	sums := fmt.Sprintf("%s writes/s  %s reads/s  %d keys  revision %d  term %d",
		formatNumber(v.WriteRate), formatNumber(v.ReadRate), v.Keys, v.Revision, v.Term)
	if line := s.sparkline(); line != "" && (s.width == 0 || len(sums)+2+len(s.rates) <= s.width) {
		sums += "  " + line
	}
	out = append(out, s.truncate(sums, 0))
	if s.lastError != "" {
		out = append(out, s.paint(red, s.truncate("the last update failed: "+s.lastError, 0)))
	}
	for _, note := range v.Health.Notes {
		out = append(out, s.paint(yellow, s.truncate("! "+note, 0)))
	}
	if v.Health.Next != "" {
		out = append(out, s.truncate("next: "+v.Health.Next, 0))
	}
	out = append(out, "")
	members := append([]topMember(nil), v.Members...)
	s.order.sort(members)
	return s.withFooter(append(out, s.table(members)...))
}

// withFooter cuts the lines to the height of the screen, and adds the footer.
func (s *topScreen) withFooter(out []string) []string {
	if s.footer == "" {
		return out
	}
	if s.height > 0 && len(out) > s.height-1 {
		out = out[:max(0, s.height-1)]
	}
	return append(out, s.paint(dim, s.truncate(s.footer, 0)))
}

func (s *topScreen) table(members []topMember) []string {
	cells, widths := make([][]string, len(members)), make([]int, len(topColumns))
	for i := range members {
		for j, c := range topColumns {
			text := "-"
			if members[i].Answered || j < fixedColumns {
				text = output.ReplaceUnprintable(c.text(&members[i]))
			}
			cells[i] = append(cells[i], text)
			widths[j] = max(widths[j], len(c.header), utf8.RuneCountInString(text))
		}
	}
	shown := s.visibleColumns(widths)
	line := func(text func(j int) (string, string)) string {
		var b strings.Builder
		for at, j := range shown {
			if at > 0 {
				b.WriteString("  ")
			}
			word, style := text(j)
			pad := strings.Repeat(" ", widths[j]-utf8.RuneCountInString(word))
			word = s.paint(style, word)
			if j < fixedColumns {
				b.WriteString(word + pad)
			} else {
				b.WriteString(pad + word)
			}
		}
		return strings.TrimRight(b.String(), " ")
	}
	out := []string{s.paint(dim, line(func(j int) (string, string) { return topColumns[j].header, "" }))}
	for i := range members {
		m := &members[i]
		out = append(out, line(func(j int) (string, string) {
			c := &topColumns[j]
			switch {
			case !m.Answered:
				return cells[i][j], red
			case c.warn != nil && c.warn(m):
				return cells[i][j], yellow
			case m.Role == "leader" && j < fixedColumns:
				return cells[i][j], bold
			}
			return cells[i][j], ""
		}))
	}
	return out
}

func (s *topScreen) visibleColumns(widths []int) (shown []int) {
	for maxRank := 9; ; maxRank-- {
		shown = shown[:0]
		total := -2
		for j, c := range topColumns {
			if c.rank <= maxRank {
				shown = append(shown, j)
				total += widths[j] + 2
			}
		}
		if s.width == 0 || total <= s.width || maxRank == 0 {
			return shown
		}
	}
}

// sparkline returns a bar chart of the write rates. It returns "" if there were no writes, or if
// the locale does not use UTF-8.
func (s *topScreen) sparkline() string {
	top := 0.0
	for _, r := range s.rates {
		top = max(top, r)
	}
	if !s.utf8 || len(s.rates) < 2 || top == 0 {
		return ""
	}
	var b strings.Builder
	for _, r := range s.rates {
		b.WriteRune('▁' + rune(math.Round(7*r/top)))
	}
	return b.String()
}

func (s *topScreen) truncate(text string, reserved int) string {
	text = output.ReplaceUnprintable(text)
	room := s.width - reserved
	if s.width == 0 || utf8.RuneCountInString(text) <= room {
		return text
	}
	mark := "..."
	if s.utf8 {
		mark = "…"
	}
	if room <= utf8.RuneCountInString(mark) {
		return ""
	}
	return string([]rune(text)[:room-utf8.RuneCountInString(mark)]) + mark
}
