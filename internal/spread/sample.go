package spread

import "slices"

// A Sample counts keys, and names the first few in alphabetical order.
type Sample struct {
	Count int
	First []string
}

// Add counts a key.
func (s *Sample) Add(key string) {
	s.Count++
	if i, _ := slices.BinarySearch(s.First, key); i < MaxNamedKeys {
		s.First = slices.Insert(s.First[:min(len(s.First), MaxNamedKeys-1)], i, key)
	}
}
