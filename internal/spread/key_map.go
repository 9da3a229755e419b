package spread

// A KeyMap is a map for keys that are usually few, but were many once. A Go map never shrinks, so a loop over one entry
// would take as long as the loop over all. The zero value is empty.
type KeyMap[V any] map[string]V

// Set adds or replaces an entry.
func (m *KeyMap[V]) Set(key string, value V) {
	if *m == nil {
		*m = make(KeyMap[V])
	}
	(*m)[key] = value
}

// Delete removes an entry, and frees the map with the last one.
func (m *KeyMap[V]) Delete(key string) {
	delete(*m, key)
	if len(*m) == 0 {
		*m = nil
	}
}
