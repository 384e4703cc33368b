<?php
// client.php DSN: a client with PDO. session.py describes what it reads and prints. PDO cannot cancel a query.
$pdo = null;
while ($line = fgets(STDIN)) {
    $words = explode(" ", trim($line));
    try {
        if ($pdo === null) {
            $pdo = new PDO($argv[1]);
            $prepared = [];
        }
        if ($words[0] === "read") {
            $statement = $prepared[$words[1]] ??= $pdo->prepare("SELECT name FROM $words[1] WHERE id = ?");
            $statement->execute([$words[2]]);
            echo $statement->fetchColumn(), "\n";
        } else {
            $pdo->prepare("INSERT INTO written (name) VALUES (?)")->execute([$words[1]]);
            echo "done\n";
        }
    } catch (PDOException $error) {
        echo "error: ", strtr($error->getMessage(), "\n", " "), "\n";
        $pdo = null;
    }
}
