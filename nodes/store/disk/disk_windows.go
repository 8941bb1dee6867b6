package disk

import "golang.org/x/sys/windows"

// Measure returns the usage of the file system that holds dir.
func Measure(dir string) Usage {
	var free, size uint64
	path, err := windows.UTF16PtrFromString(dir)
	if err != nil || windows.GetDiskFreeSpaceEx(path, &free, &size, nil) != nil {
		return Usage{}
	}
	return Usage{Free: int64(free), Size: int64(size)}
}
