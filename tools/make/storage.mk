### Faults of the disk

crashpoints: ## inject every crash and error at every call of the file system, and start the member; the long tests inject one at each call
	go test -tags long ./internal/member ./internal/backup -run 'CrashPoints|Interrupted|RecoveryIsAtomic' -count=1 -v -timeout 60m -crashpoints.all
