package main

import (
	"testing"
	"time"
)

func TestSurveyInterval(t *testing.T) {
	for shards, want := range map[int]time.Duration{1: time.Second, 100: 5 * time.Second, 10_000: 10 * time.Second} {
		if got := surveyInterval(shards); got != want {
			t.Errorf("surveyInterval(%d) = %v, want %v", shards, got, want)
		}
	}
}
