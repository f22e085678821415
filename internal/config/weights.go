package config

import (
	"net/netip"
	"strconv"
	"strings"
)

// ReadWeight parses an element of reads.weights: a host or network, and its relative share of reads. A host that is not listed has 100.
func ReadWeight(s string) (hosts string, weight int, ok bool) {
	at := strings.LastIndexByte(s, '=')
	if at < 0 {
		return "", 0, false
	}
	weight, err := strconv.Atoi(s[at+1:])
	return s[:at], weight, err == nil && isHosts(s[:at]) && weight >= 0 && weight <= 100
}

// isHosts reports whether s is a network, or may be the name of a host.
func isHosts(s string) bool {
	_, err := netip.ParsePrefix(s)
	return s != "" && (!strings.Contains(s, "/") || strings.HasPrefix(s, "/") || err == nil)
}
