package upcmd

var (
	ReadProcfile    = readProcfile
	ReadEnvironment = readEnvironment
)
