package page

import (
	"fmt"
	"math"
	"strconv"
)

// arcsMax is the most arcs that the ring shows. A narrower range is widened to 1/arcsMax of the ring, and hides the ranges that it then covers.
const arcsMax = 360

// ring is the hash space as a circle, clockwise from the top. Lengths are in degrees.
type ring struct {
	Shards, Ranges, Epoch string
	Arcs                  []arc
	Keys                  []spot
}

type arc struct {
	Shard, Class, Title string
	Start, Length       string
}

// spot is a hot key.
type spot struct{ Title, Angle, Radius string }

// degrees returns the angle of a hexadecimal key hash on the ring. "" (NULL) is the end of the ring.
func degrees(hash string) float64 {
	if hash == "" {
		return 360
	}
	h, _ := strconv.ParseUint(hash, 16, 64)
	return 360 * float64(h) / math.Exp2(64)
}

func decimal(f float64) string { return strconv.FormatFloat(f, 'f', 2, 64) }

func (v *view) newRing(ranges, keys Table, epoch string) ring {
	g := ring{Shards: grouped(strconv.Itoa(len(v.shards))), Ranges: grouped(strconv.Itoa(len(ranges.Rows))), Epoch: epoch}
	const least = 360.0 / arcsMax
	var chosen []arc // drawn last, so that they lie above their neighbours
	var drawn, chosenDrawn float64
	for _, r := range ranges.records() {
		shard, start, end := r.text("shard"), degrees(r.text("start")), degrees(r.text("end"))
		list, until, class := &g.Arcs, &drawn, v.colour(shard)
		if v.Filter != "" && v.matches(shard) {
			list, until = &chosen, &chosenDrawn
		} else if v.Filter != "" {
			class += " dim"
		}
		if end < *until {
			continue
		}
		start = max(start, *until)
		length := max(end-start, least)
		*until = start + length
		if length > 3*least && length < 360 {
			length -= least / 2 // a gap shows where the next range begins
		}
		*list = append(*list, arc{shard, class, fmt.Sprintf("%s, from 0x%s", shard, r.text("start")), decimal(start), decimal(length)})
	}
	g.Arcs = append(g.Arcs, chosen...)
	for _, r := range keys.records()[:min(len(keys.Rows), rowsMax)] {
		g.Keys = append(g.Keys, spot{
			fmt.Sprintf("key %s: %s%% of the load", r.text("key"), r.text("percent")), decimal(degrees(r.text("hash_hex"))),
			decimal(1.5 + math.Sqrt(r.number("percent"))*0.6),
		})
	}
	return g
}
