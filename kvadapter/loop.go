package kvadapter

// Receiver takes the outcome of [LoopReader.Get]. Exactly one of its methods is called, on the goroutine of the loop,
// with the number that was passed to Get. It must neither block nor call the LoopReader.
type Receiver = interface {
	// Receive takes what [Backend.Get] would return. It may keep the Value.
	Receive(number int, rec Record, err error)
	// Retry means that the record must be read with [Batcher.GetMulti] after all.
	Retry(number int)
}
