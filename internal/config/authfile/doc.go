// Package authfile reads the file of --auth-file, which declares a cluster's users and roles:
//
//	roles:
//	  app:
//	  - {permission: readwrite, prefix: /app/}    # or key, or key and range-end
//	users:
//	  root:      {password-file: /run/secrets/root, roles: [root]}
//	  app:       {password-file: app-password, roles: [app]}
//	  apiserver: {roles: [root]}                  # no password: logs in by certificate
//	prune: false                                  # true: delete users and roles that are not named here
//
// The package needs no running member. Package authsync makes the replicated store match the file.
package authfile
