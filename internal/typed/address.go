package typed

// Address is Value for one host:port, which may still have the comma of the list that it was copied from.
func Address(s string) string {
	if list := List(s); len(list) == 1 {
		return list[0]
	}
	return Value(s)
}
