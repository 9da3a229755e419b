package sqlfence

// WithTable is the former name of Table.
//
// Deprecated: Use [Table].
func WithTable(name string) Option { return Table(name) }
