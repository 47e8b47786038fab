package state

// LastSlurmID returns the highest ID that a Slurm job has had. It survives the job's deletion.
func (t *tables) LastSlurmID() uint64 { return t.lastSlurmID }

// UseSlurmID records that a Slurm job has an ID.
func (tx *Tx) UseSlurmID(id uint64) { tx.lastSlurmID = max(tx.lastSlurmID, id) }
