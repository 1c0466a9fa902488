// Package concord embeds a member of a Concord cluster into a Go program. The
// member is a strongly consistent, durable key-value store with old revisions.
//
//	db, err := concord.Open(ctx, "data")
//	if err != nil {
//		return err
//	}
//	defer db.Close()
//	_, err = db.Put(ctx, "greeting", "hello")
//
// Without options, [Open] returns a store that runs in this process only. It
// opens no ports and uses one directory. With the option [Cluster] or [Peers],
// several processes form one replicated store, and every member serves reads and
// writes. Package embedded runs such a member together with its server, console
// and automatic repair, in one call.
//
// A member of a cluster can need an option in these situations:
//
//	situation                                          option
//	the network has no multicast                       Join, JoinDNS or JoinFile
//	a new member must never form a second cluster      JoinOnly
//	damaged data should be replaced automatically      Heal
//	the number of members shrinks with clean stops     LeaveOnClose
//	an operator replaces the damaged data of a member  Rejoin
//	two clusters conflict (ErrClusterConflict)         KeepData, which describes the steps
//	an operator adds members, as in etcd               OperatorManaged, JoinExisting
//
// A [Node] implements [kv.Store]; package kv documents the guarantees of each
// method. [Node.Admin] returns the methods that manage the cluster. A failed disk
// ends the member, but not the program: see [Node.Done] and [Node.Err].
// [Node.ChangeSettings] changes the settings of the cluster.
//
// The packages coord, config and service provide locks, configuration and service
// discovery on a Node.
package concord
