package limits

const (
	// FilesPerServer is the number of open files that a cache server takes, however few there are. With memcached they
	// are for reads, for small writes, and for statistics.
	FilesPerServer = 3
	// callsFirst is the number of further files for each server that calls get before an event loop gets any. A loop can
	// leave its gets to calls, but a call has no other path.
	callsFirst = 4
)

// DivideServerFiles divides the open files that memcached servers have beyond FilesPerServer. It returns how many of the
// event loops may connect to each server, and the files that remain for the calls of all servers.
func DivideServerFiles(files, servers, loops int) (connectedLoops, common int) {
	spare := max(files-servers*FilesPerServer, 0)
	forLoops := max(spare-max(spare/3, servers*callsFirst), 0)
	connectedLoops = min(forLoops/max(servers, 1), loops)
	return connectedLoops, spare - servers*connectedLoops
}
