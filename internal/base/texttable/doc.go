// Package texttable draws the tables of the command line tools.
package texttable
