// client.js URL: a client with node-postgres, and the options that `pgctl dsn --for node` names.
// session.py describes what it reads and prints.
const { createInterface } = require("readline");
const { Client, Pool } = require("pg");

const connectionString = process.argv[2];
const pool = new Pool({ connectionString, connectionTimeoutMillis: 10000, keepAlive: true, keepAliveInitialDelayMillis: 2000 });
pool.on("error", () => {}); // an idle session has ended, and the pool opens another one
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();

const commands = {
    read: async (table, key) => (await pool.query(`SELECT name FROM ${table} WHERE id = $1`, [key])).rows[0].name,
    write: (name) => pool.query("INSERT INTO written (name) VALUES ($1)", [name]).then(() => "done"),
    sql: async (...words) => (await pool.query({ text: words.join(" "), rowMode: "array" })).rows[0]?.[0] ?? "done",
    sleep: async () => {
        const client = await pool.connect();
        lines.next().then(() => new Client({ connectionString }).cancel(client, client.activeQuery));
        return client.query("SELECT pg_sleep(60)").then(() => "done").finally(() => client.release());
    },
};

(async () => {
    for (let line = await lines.next(); !line.done; line = await lines.next()) {
        const [command, ...words] = line.value.split(" ");
        console.log(await commands[command](...words).catch((error) => `error: ${error.message}`));
    }
    process.exit();
})();
