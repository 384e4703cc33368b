// client URL: a client with pgx. session.py describes what it reads and prints.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

var lines = bufio.NewScanner(os.Stdin)

func run(connection *pgx.Conn, line string) (string, error) {
	within, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	command, rest, _ := strings.Cut(line, " ")
	var row pgx.Row
	switch command {
	case "read":
		table, key, _ := strings.Cut(rest, " ")
		row = connection.QueryRow(within, "SELECT name FROM "+table+" WHERE id = $1", key)
	case "write":
		row = connection.QueryRow(within, "INSERT INTO written (name) VALUES ($1)", rest)
	case "sql":
		row = connection.QueryRow(within, rest)
	case "sleep":
		go func() {
			lines.Scan()
			connection.PgConn().CancelRequest(within)
		}()
		row = connection.QueryRow(within, "SELECT pg_sleep(60)")
	}
	var answer string
	err := row.Scan(&answer)
	if errors.Is(err, pgx.ErrNoRows) {
		return "done", nil
	}
	return answer, err
}

func main() {
	var connection *pgx.Conn
	for lines.Scan() {
		var answer string
		var err error
		if connection == nil || connection.IsClosed() {
			connection, err = pgx.Connect(context.Background(), os.Args[1])
		}
		if err == nil {
			answer, err = run(connection, lines.Text())
		}
		if err != nil {
			answer = "error: " + strings.Join(strings.Fields(err.Error()), " ")
		}
		fmt.Println(answer)
	}
}
