package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"
)

const (
	fileEvery = 2 * time.Millisecond // between two looks at the end of a consumer's file
	readTime  = 2 * time.Minute
)

var errAllRead = errors.New("all rows are read")

// way is one way to read all changes.
type way struct {
	name    string
	dsn     string            // for writes
	streams map[string]string // DSNs, by the ends of the names of their replication slots
}

func (w way) create(ctx context.Context, consumer string) error {
	return w.onSlots(ctx, consumer, "CREATE_REPLICATION_SLOT %s LOGICAL pgoutput NOEXPORT_SNAPSHOT")
}

// drop waits until the servers have noticed that the consumer has gone.
func (w way) drop(ctx context.Context, consumer string) error {
	return w.onSlots(ctx, consumer, "DROP_REPLICATION_SLOT %s WAIT")
}

// onSlots runs a command for each replication slot of a consumer.
func (w way) onSlots(ctx context.Context, consumer, format string) error {
	for end, dsn := range w.streams {
		conn, err := pgconn.Connect(ctx, dsn+"&replication=database")
		if err != nil {
			return err
		}
		_, err = conn.Exec(ctx, fmt.Sprintf(format, consumer+"_"+end)).ReadAll()
		if err := errors.Join(err, conn.Close(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// read runs pg_recvlogical for each stream, until they have given so many rows together. It returns the time from their start to the last row.
// If see is not nil, it gets the stamp of each row as soon as the row has come, from several goroutines.
func (w way) read(ctx context.Context, consumer string, rows int, see func(stamp []byte)) (took time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTime)
	defer cancel()
	g, ctx := errgroup.WithContext(ctx)
	var got atomic.Int64
	began := time.Now()
	for end, dsn := range w.streams {
		from, to, err := output(see != nil)
		if err != nil {
			g.Go(func() error { return err })
			break
		}
		g.Go(func() error {
			defer to.Close()
			var complaint bytes.Buffer
			cmd := exec.CommandContext(ctx, "pg_recvlogical", "-d", dsn, "-S", consumer+"_"+end, "--start", "--no-loop", "--fsync-interval=0", "-f", "-",
				"-o", "proto_version=1", "-o", "publication_names=events")
			cmd.Stdout, cmd.Stderr = to, &complaint
			err := cmd.Run()
			return fmt.Errorf("%s has ended: %w: %s", cmd, err, &complaint)
		})
		g.Go(func() error {
			defer from.Close()
			return follow(ctx, from, func(stamp []byte) error {
				if see != nil {
					see(stamp)
				}
				if got.Add(1) != int64(rows) {
					return nil
				}
				took = time.Since(began)
				return errAllRead
			})
		})
	}
	if err := g.Wait(); !errors.Is(err, errAllRead) {
		return 0, fmt.Errorf("%s, after %d of %d rows: %w", w.name, got.Load(), rows, err)
	}
	return took, nil
}

// output returns the two ends of a consumer's output. Unless it must be prompt, it is a file: a pipe would wake its reader for each message.
func output(prompt bool) (from, to *os.File, err error) {
	if prompt {
		return os.Pipe()
	}
	if to, err = os.CreateTemp("", "shardproxy-bench-"); err != nil {
		return nil, nil, err
	}
	defer os.Remove(to.Name())
	if from, err = os.Open(to.Name()); err != nil {
		return nil, nil, errors.Join(err, to.Close())
	}
	return from, to, nil
}

// follow calls row with the stamp of each row in a growing output, until row fails or ctx ends.
func follow(ctx context.Context, from io.Reader, row func(stamp []byte) error) error {
	buffer, kept := make([]byte, 256<<10), 0
	for ctx.Err() == nil {
		n, err := from.Read(buffer[kept:])
		if err == io.EOF {
			time.Sleep(fileEvery)
		} else if err != nil {
			return err
		}
		rest := buffer[:kept+n]
		for {
			_, after, found := bytes.Cut(rest, []byte(rowSign))
			if !found || len(after) < stampBytes {
				break
			}
			if err := row(after[:stampBytes]); err != nil {
				return err
			}
			rest = after[stampBytes:]
		}
		kept = copy(buffer, rest[max(0, len(rest)-len(rowSign)-stampBytes):])
	}
	return ctx.Err()
}
