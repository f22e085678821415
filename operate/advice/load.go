package advice

import "math"

// size is a number of shards.
type size struct {
	shards  float64
	busiest float64 // by how many standard deviations the busiest of them exceeds their mean
}

func sizeOf(shards int) size {
	n := float64(shards)
	if shards == 1 {
		return size{shards: 1}
	}
	return size{n, math.Sqrt2 * math.Erfinv(2*(n-0.375)/(n+0.25)-1) * math.Sqrt(n/(n-1))} // Blom's estimate of the largest of n normal values
}

// reached returns the expected number of shards that own at least one of this many random keys.
func (z size) reached(keys float64) float64 {
	if keys <= 1 {
		return keys
	}
	return z.shards * (1 - math.Pow(1-1/z.shards, keys))
}

// elsewhere is the chance that two random keys are on different shards.
func (z size) elsewhere() float64 { return 1 - 1/z.shards }

// excess returns the share of the statements for a shard key that the busiest shard gets beyond an equal share.
func (z size) excess(v values) float64 {
	deviation := math.Sqrt(v.collisions / z.shards * z.elsewhere())
	return min(max(z.busiest*deviation+v.collisions*(z.busiest*z.busiest-1)/6, v.top*z.elsewhere()), z.elsewhere())
}

// load sums the weights of the statements that shards execute, without BEGIN, COMMIT and SET.
type load struct {
	spread  float64 // on all shards together, which share them
	every   float64 // on each shard
	first   float64 // on the first shard
	numbers float64 // also on the first shard: queries for numbers of sequences

	uneven  float64 // of spread: how many more than its share the busiest shard gets, because the keys are few
	lasting float64 // the part of uneven that will not pass when young tables grow, or key ranges move
}

func (l *load) add(other load, times float64) {
	l.spread += other.spread * times
	l.every += other.every * times
	l.first += other.first * times
	l.numbers += other.numbers * times
	l.uneven += other.uneven * times
	l.lasting += other.lasting * times
}

// total returns the statements of all shards.
func (l *load) total(z size) float64 { return l.spread + l.every*z.shards + l.first + l.numbers }

// busiest returns the statements of the busiest shard. The first shard need not be the one with the most keys.
func (l *load) busiest(z size) float64 {
	return l.every + l.spread/z.shards + math.Hypot(l.first+l.numbers, l.uneven)
}

// The weights by which price differs from busiest.
const (
	numbersWeight = 0.25 // under load, concurrent INSERTs share one query for their numbers
	totalWeight   = 0.1  // work that spares the busiest shard is not free
)

// price is what the search minimises.
func (l *load) price(z size) float64 {
	return l.every + l.spread/z.shards + l.first + numbersWeight*l.numbers + l.lasting + totalWeight*l.total(z)/z.shards
}
