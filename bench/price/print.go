package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// table has a row for each transaction. The first side is one PostgreSQL.
func table(o options, sides []*side) string {
	plain := sides[0]
	heading := "| transaction | one PostgreSQL: µs; trips |"
	for _, s := range sides[1:] {
		heading += " " + s.name + ": price (the proxy's part); trips |"
		if o.fsync {
			heading += " with fsync |"
		}
	}
	var b strings.Builder
	b.WriteString(heading + "\n|" + strings.Repeat("---|", strings.Count(heading, "|")-1) + "\n")
	for _, t := range o.transactions {
		base := plain.cost[t.name].total
		fmt.Fprintf(&b, "| %s | %.0f; %d |", t.title, median(base), median(plain.trips[t.name]))
		for _, s := range sides[1:] {
			fmt.Fprintf(&b, " **%.1f** (%.1f); %d |", ratio(s.cost[t.name].total, base), ratio(s.cost[t.name].proxy, base), median(s.trips[t.name]))
			if o.fsync {
				fmt.Fprintf(&b, " %.1f |", ratio(s.synced[t.name].total, plain.synced[t.name].total))
			}
		}
		b.WriteString("\n")
	}
	return b.String()
}

// ratio returns the median of the ratios of the rounds.
func ratio(times, base []float64) float64 {
	ratios := make([]float64, len(times))
	for i := range ratios {
		ratios[i] = times[i] / base[i]
	}
	return median(ratios)
}

func median[T cmp.Ordered](list []T) T { return slices.Sorted(slices.Values(list))[len(list)/2] }
