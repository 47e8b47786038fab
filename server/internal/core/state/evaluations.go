package state

import (
	"cmp"
	"iter"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	evalsByID  = newIDIndex((*berthv1.Evaluation).GetId)
	evalsByJob = newIndex(compareEvalsByJob)

	evaluationSchema = &schema{
		table: TableEvaluations, topic: "evaluation", scope: ScopeJob,
		revised:  revisedItem((*tables).Evaluation),
		snapshot: recordsOf("evaluation", evalsByID.all, (*Tx).PutEvaluation),
	}
)

func compareEvalsByJob(a, b *berthv1.Evaluation) int {
	return cmp.Or(
		cmp.Compare(a.GetNamespace(), b.GetNamespace()),
		cmp.Compare(a.GetJob(), b.GetJob()),
		cmp.Compare(a.GetCreateRevision(), b.GetCreateRevision()),
		cmp.Compare(a.GetId(), b.GetId()))
}

// Evaluation returns an evaluation, or nil.
func (t *tables) Evaluation(id string) *berthv1.Evaluation {
	return evalsByID.in(t).get(&berthv1.Evaluation{Id: id})
}

// Evaluations iterates over all evaluations by ID, from start.
func (t *tables) Evaluations(start string) iter.Seq[*berthv1.Evaluation] {
	return evalsByID.in(t).from(&berthv1.Evaluation{Id: start})
}

// EvaluationsByJob iterates over a job's evaluations, oldest first.
func (t *tables) EvaluationsByJob(namespace, job string) iter.Seq[*berthv1.Evaluation] {
	return from(evalsByJob.in(t), &berthv1.Evaluation{Namespace: namespace, Job: job}, func(e *berthv1.Evaluation) bool {
		return e.GetJob() == job && e.GetNamespace() == namespace
	})
}

// PutEvaluation stores an evaluation. Its job and create revision never change.
func (tx *Tx) PutEvaluation(eval *berthv1.Evaluation) {
	if tx.FeatureLevel() < mentionsLevel {
		for _, g := range eval.GetGroups() {
			anonymizeOldExplanation(g.GetExplanation())
		}
	}
	before, replaced := evalsByID.in(tx.tables).set(eval)
	evalsByJob.in(tx.tables).Set(eval)
	tx.recordChange(change{
		table: TableEvaluations, namespace: eval.GetNamespace(), key: eval.GetId(),
		job: eval.GetJob(), after: eval, before: orNil(before, replaced),
	})
}

// DeleteEvaluation deletes an evaluation.
func (tx *Tx) DeleteEvaluation(id string) {
	before, ok := evalsByID.in(tx.tables).remove(&berthv1.Evaluation{Id: id})
	if !ok {
		return
	}
	evalsByJob.in(tx.tables).Delete(before)
	tx.recordChange(change{table: TableEvaluations, namespace: before.GetNamespace(), key: id, job: before.GetJob(), before: before})
}
