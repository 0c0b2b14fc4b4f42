// Package shrink gives back the memory of a map that was much larger once, which Go's maps
// keep by themselves.
package shrink

import "maps"

// worth is the number of entries from which that is worth a new map.
const worth = 512

// Peak is the most entries that a map has had. The zero value goes with a new map.
type Peak int

// Delete deletes a key from *m, and replaces the map when an eighth of its peak is left: in
// constant time on average. It must not be called while *m is ranged over.
func Delete[M ~map[K]V, K comparable, V any](m *M, key K, peak *Peak) {
	*peak = max(*peak, Peak(len(*m)))
	delete(*m, key)
	if *peak < worth || len(*m) > int(*peak)/8 {
		return
	}
	small := make(M, len(*m))
	maps.Copy(small, *m) // Clone would keep the size
	*m, *peak = small, 0
}
