package vfs

// stepRemover can free the space of a file in steps.
type stepRemover interface {
	removeInSteps(name string) error
}

// RemoveLarge removes a file of many megabytes that is not in use. The name is removed at once.
// The space is freed in steps before it returns, if the platform supports this. Freeing 64 MiB
// at once delays syncs of other files on the same disk by 10 to 16 ms.
func RemoveLarge(fsys FS, name string) error {
	if r, ok := fsys.(stepRemover); ok {
		return r.removeInSteps(name)
	}
	return fsys.Remove(name)
}
