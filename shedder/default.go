package shedder

// Default returns a shedder with the default settings: the [Adaptive] policy, mode On and no
// guards. It is named after the stage. Set NewShedder: shedder.Default in a bus's configuration
// to give one to each stage.
func Default(stage string) *Shedder {
	s, err := New(Config{Name: stage})
	if err != nil { // the name does not fit: then without one
		s, _ = New(Config{}) // the zero Config is valid
	}
	return s
}
