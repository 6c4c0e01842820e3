package keyring

// Refresh does the first step of Run.
var Refresh = (*Ring).refresh
