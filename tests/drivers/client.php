<?php
// client.php DSN: a client with PDO. session.py describes what it reads and prints. PDO cannot cancel a query.
$pdo = null;
while ($line = fgets(STDIN)) {
    $words = explode(" ", trim($line));
    try {
        if ($pdo === null) {
            $pdo = new PDO($argv[1], options: [PDO::PGSQL_ATTR_DISABLE_PREPARES => (bool) getenv("AS_ADVISED")]);
            $prepared = [];
        }
        if ($words[0] === "read") {
            $statement = $prepared[$words[1]] ??= $pdo->prepare("SELECT name FROM $words[1] WHERE id = ?");
            $statement->execute([$words[2]]);
            echo $statement->fetchColumn(), "\n";
        } elseif ($words[0] === "sql") {
            $statement = $pdo->query(implode(" ", array_slice($words, 1)));
            echo $statement->columnCount() ? $statement->fetchColumn() : "done", "\n";
        } else {
            $pdo->prepare("INSERT INTO written (name) VALUES (?)")->execute([$words[1]]);
            echo "done\n";
        }
    } catch (PDOException $error) {
        echo "error: ", strtr($error->getMessage(), "\n", " "), "\n";
        $pdo = null;
    }
}
