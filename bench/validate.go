package main

import (
	"fmt"
	"math"
)

// checkValue rejects what cannot be a measurement. Every value is a count, a time, a rate or a cost. A negative one is a
// difference whose baseline moved, and would meet any goal of the form "at most".
func checkValue(name string, v float64) error {
	switch {
	case math.IsNaN(v) || math.IsInf(v, 0):
		return fmt.Errorf("%s is %v, but must be finite: a reading is missing, or nothing was counted", name, v)
	case v < 0:
		return fmt.Errorf("%s is %s, but cannot be negative: the baseline moved by more than the cost", name, number(v))
	}
	return nil
}

// reading returns a value to calculate with. A missing one is NaN instead of 0, so checkValue rejects the result.
func reading(values map[string]float64, name string) float64 {
	if v, ok := values[name]; ok {
		return v
	}
	return math.NaN()
}

// growth returns by how much a value grew between two readings.
func growth(before, after map[string]float64, name string) float64 {
	return reading(after, name) - reading(before, name)
}
