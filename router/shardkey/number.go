package shardkey

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"
	"strings"

	"shardproxy/topology"
)

// number is a value of type numeric.
type number struct {
	digits   []byte // decimal, without zeros at either end; none for 0
	point    int    // how many digits stand before the point; it may lie outside of them
	scale    int    // how many digits its text shows behind the point
	negative bool
	word     string // NaN, Infinity or -Infinity: then it has nothing else
}

// exponentMax is the largest exponent that is read. It covers every float8.
const exponentMax = 1000

// parseNumber reads value as numeric_in does. It returns false for what the server refuses, and for what only PostgreSQL 16 and newer read (0x2A, 1_000).
func parseNumber(value []byte) (n number, ok bool) {
	s := strings.ToLower(string(bytes.Trim(value, blanks)))
	switch s {
	case "nan":
		return number{word: "NaN"}, true
	case "infinity", "+infinity", "inf", "+inf":
		return number{word: "Infinity"}, true
	case "-infinity", "-inf":
		return number{word: "-Infinity"}, true
	}
	if s, n.negative = strings.CutPrefix(s, "-"); !n.negative {
		s = strings.TrimPrefix(s, "+")
	}
	s, behind, scaled := strings.Cut(s, "e")
	exponent, err := strconv.Atoi(behind)
	whole, fraction, _ := strings.Cut(s, ".")
	n.digits = []byte(whole + fraction)
	if scaled && err != nil || exponent > exponentMax || exponent < -exponentMax || len(n.digits) == 0 || len(bytes.Trim(n.digits, "0123456789")) > 0 {
		return number{}, false
	}
	n.point, n.scale = len(whole)+exponent, max(len(fraction)-exponent, 0)
	return n.trimmed(), true
}

// binaryNumber reads the binary format of numeric: the number of groups of four digits, the weight of the first, the sign, the scale, and the groups.
func binaryNumber(value []byte) (n number, ok bool) {
	if len(value) < 8 || len(value) != 8+2*int(binary.BigEndian.Uint16(value)) {
		return n, false
	}
	switch binary.BigEndian.Uint16(value[4:]) {
	case 0x4000:
		n.negative = true
	case 0xC000:
		return number{word: "NaN"}, true
	case 0xD000:
		return number{word: "Infinity"}, true
	case 0xF000:
		return number{word: "-Infinity"}, true
	}
	n.point, n.scale = 4*(int(int16(binary.BigEndian.Uint16(value[2:])))+1), int(binary.BigEndian.Uint16(value[6:]))
	for i := 8; i < len(value); i += 2 {
		group := binary.BigEndian.Uint16(value[i:])
		n.digits = append(n.digits, byte('0'+group/1000%10), byte('0'+group/100%10), byte('0'+group/10%10), byte('0'+group%10))
	}
	n.digits = n.digits[:min(len(n.digits), max(n.point+n.scale, 0))] // the server cuts what the scale hides
	return n.trimmed(), true
}

func (n number) trimmed() number {
	digits := bytes.TrimLeft(n.digits, "0")
	n.point -= len(n.digits) - len(digits)
	if n.digits = bytes.TrimRight(digits, "0"); len(n.digits) == 0 {
		n.point, n.negative = 0, false
	}
	return n
}

// rounded keeps scale digits behind the point. A half goes away from zero.
func (n number) rounded(scale int) number {
	keep := n.point + scale
	switch {
	case n.word != "" || keep >= len(n.digits):
		return n
	case keep < 0:
		return number{}
	}
	digits := append([]byte{'0'}, n.digits[:keep]...)
	for i, carry := keep, n.digits[keep] >= '5'; carry; i-- {
		if carry = digits[i] == '9'; carry {
			digits[i] = '0'
		} else {
			digits[i]++
		}
	}
	n.digits, n.point = digits, n.point+1
	return n.trimmed()
}

// text formats the number as numeric_out does.
func (n number) text() []byte {
	if n.word != "" {
		return []byte(n.word)
	}
	var text []byte
	if n.negative {
		text = append(text, '-')
	}
	for i := min(n.point-1, 0); i < n.point+n.scale; i++ {
		if i == n.point {
			text = append(text, '.')
		}
		if text = append(text, '0'); i >= 0 && i < len(n.digits) {
			text[len(text)-1] = n.digits[i]
		}
	}
	return text
}

// hash is the hash of the key of type kt that n is equal to, or is converted to.
func (n number) hash(kt topology.KeyType, use Use) (topology.KeyHash, State) {
	switch {
	case kt == topology.KeyNumeric && n.word != "":
		return topology.NumericNaN, OK
	case kt == topology.KeyNumeric:
		if use.Rounds {
			n = n.rounded(use.Scale)
		}
		return topology.HashDecimal(n.digits, n.point), OK
	case kt == topology.KeyInt:
		if use.Converts {
			n = n.rounded(0)
		}
		if n.scale = 0; n.word != "" || len(n.digits) > n.point {
			return 0, badInput
		}
		return HashInput(kt, n.text(), use)
	case isText(kt) && use.Converts:
		return HashInput(kt, n.text(), use)
	}
	return 0, Unknown
}

// parseFloat reads a float4 or float8 of so many bits.
func parseFloat(value []byte, isBinary bool, bits int) (float64, bool) {
	switch {
	case !isBinary:
		f, err := strconv.ParseFloat(string(bytes.Trim(value, blanks)), bits)
		return f, err == nil
	case len(value) != bits/8:
		return 0, false
	case bits == 32:
		return float64(math.Float32frombits(binary.BigEndian.Uint32(value))), true
	}
	return math.Float64frombits(binary.BigEndian.Uint64(value)), true
}

// hashFloat is number.hash for a float of so many bits. PostgreSQL compares a key with a float as a float8, so several keys may be equal to one value.
func hashFloat(kt topology.KeyType, f float64, bits int, use Use) (topology.KeyHash, State) {
	precision := 15 // the digits that the conversion to numeric keeps
	if bits == 32 {
		precision = 6
	}
	switch {
	case kt == topology.KeyInt && (use.Converts || math.Abs(f) < 1<<53):
		whole := math.RoundToEven(f)
		if whole != f && !use.Converts || !(whole >= -1<<63 && whole < 1<<63) {
			return 0, badInput
		}
		return topology.HashInt(int64(whole)), OK
	case !use.Converts:
	case kt == topology.KeyNumeric:
		return HashInput(kt, strconv.AppendFloat(nil, f, 'e', precision-1, 64), use)
	case isText(kt):
		// The text of a float with more digits depends on extra_float_digits.
		text := strconv.FormatFloat(f, 'g', precision, 64)
		if text == strconv.FormatFloat(f, 'f', -1, bits) && !math.IsInf(f, 0) {
			return HashInput(kt, []byte(text), use)
		}
	}
	return 0, Unknown
}
