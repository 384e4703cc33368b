// writer.js URL DIRECTORY: inserts rows through a pool of node-postgres, with the options that `pgctl dsn --for node` names.
const { existsSync } = require("fs");
const { setTimeout: sleep } = require("timers/promises");
const { Pool } = require("pg");

const [connectionString, place] = process.argv.slice(2);
const pool = new Pool({ connectionString, connectionTimeoutMillis: 10000, keepAlive: true, keepAliveInitialDelayMillis: 2000 });
const report = (error) => console.error(error.message);
pool.on("error", report);

(async () => {
    for (let n = 1; existsSync(place) && !existsSync(`${place}/stop`); n++) {
        await pool.query("insert into rows values ($1)", [`node${n}`]).then(() => console.log(`node${n} ${Date.now() / 1000}`), report);
        await sleep(100);
    }
    process.exit();
})();
