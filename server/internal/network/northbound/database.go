package northbound

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/ovn-kubernetes/libovsdb/cache"
	"github.com/ovn-kubernetes/libovsdb/client"
	"github.com/ovn-kubernetes/libovsdb/model"
	"github.com/ovn-kubernetes/libovsdb/ovsdb"
)

const (
	connectTimeout = 5 * time.Second
	// callTimeout covers the first download of a large database.
	callTimeout = time.Minute
	// A transaction's timeout grows with its size up to callTimeout. The base is short because a
	// timeout is the first sign that the member's host has died.
	transactionTimeout = 10 * time.Second
	operationTimeout   = 20 * time.Millisecond
)

// errRefused wraps the errors of transactions that the database answered.
var errRefused = errors.New("OVN refused the change")

// database is one connection to the northbound database. It is not reused after a failure.
type database struct {
	client client.Client
	cache  *cache.TableCache
	schema ovsdb.DatabaseSchema
	index  *index
}

// connect connects to the first endpoint that answers, and downloads the database. Any member of a
// clustered database will do, since followers forward transactions.
func connect(ctx context.Context, endpoints []string, config *tls.Config, x *index) (*database, error) {
	models := map[string]model.Model{}
	for name, t := range tables {
		models[name] = t.model
	}
	dbModel, err := model.NewClientDBModel("OVN_Northbound", models)
	if err != nil {
		return nil, err
	}
	err = errors.New("the database has no address")
	for _, endpoint := range endpoints {
		db := &database{index: x}
		if db.client, err = client.NewOVSDBClient(dbModel, client.WithEndpoint(endpoint), client.WithTLSConfig(config)); err != nil {
			continue
		}
		attempt, cancel := context.WithTimeout(ctx, connectTimeout)
		err = db.client.Connect(attempt)
		cancel()
		if err != nil {
			continue
		}
		if err := db.monitor(ctx); err != nil {
			db.client.Close()
			return nil, fmt.Errorf("reading from %s: %w", endpoint, err)
		}
		return db, nil
	}
	return nil, err
}

func (db *database) monitor(ctx context.Context) error {
	if db.cache, db.schema = db.client.Cache(), db.client.Schema(); db.cache == nil {
		return client.ErrNotConnected
	}
	db.cache.AddEventHandler(db.index)
	// With this method, libovsdb disconnects if its cache becomes inconsistent.
	monitor := &client.Monitor{Method: ovsdb.ConditionalMonitorRPC}
	for name, t := range tables {
		selected := client.TableMonitor{Table: name}
		for _, c := range columnsOf[reflect.TypeOf(t.model)] {
			selected.Fields = append(selected.Fields, c.name)
		}
		monitor.Tables = append(monitor.Tables, selected)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, err := db.client.Monitor(ctx, monitor)
	return err
}

// transact commits operations. When it returns, the cache has their effect.
func (db *database) transact(ctx context.Context, ops []ovsdb.Operation) error {
	if len(ops) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, min(callTimeout, transactionTimeout+time.Duration(len(ops))*operationTimeout))
	defer cancel()
	results, err := db.client.Transact(ctx, ops...)
	if err != nil {
		return err
	}
	transactions.Inc()
	operations.Add(float64(len(ops)))
	for _, result := range results {
		if result.Error != "" {
			return fmt.Errorf("%w: %s: %s", errRefused, result.Error, result.Details)
		}
	}
	for i, op := range ops[:min(len(ops), len(results))] {
		if op.Op == ovsdb.OperationMutate && op.Mutations[0].Mutator == ovsdb.MutateOperationInsert && results[i].Count == 0 {
			return fmt.Errorf("%w: a row of %s was deleted concurrently", errRefused, op.Table)
		}
	}
	return nil
}
