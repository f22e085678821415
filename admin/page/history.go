package page

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Minutes is how many values a Series has at most.
const Minutes = 60

// Series is the history of one rate.
type Series struct {
	Title    string
	Decimals int
	Values   []float64 // one for each minute, the oldest first
}

// chart is a Series as a line in a box of 100 by 100. The newest value is at the right edge, and zero at the bottom.
type chart struct{ Title, Last, Peak, Points string }

func charts(history []Series) (list []chart) {
	for _, s := range history {
		if len(s.Values) == 0 {
			continue
		}
		peak := slices.Max(s.Values)
		var points strings.Builder
		for i, value := range s.Values {
			x, y := float64(Minutes-len(s.Values)+i), 100-100*value/cmp.Or(peak, 1)
			fmt.Fprintf(&points, "%.1f,%.0f %.1f,%.0f ", 100*x/Minutes, y, 100*(x+1)/Minutes, y)
		}
		figure := func(f float64) string { return grouped(strconv.FormatFloat(f, 'f', s.Decimals, 64)) }
		list = append(list, chart{s.Title, figure(s.Values[len(s.Values)-1]), figure(peak), points.String()})
	}
	return list
}
