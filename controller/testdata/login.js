// memjs logs in by SASL.
const { Client } = require("memjs");

const [, , plain] = process.argv;
const logger = { log() {} };

async function run() {
  const client = Client.create(`user:secret@127.0.0.1:${plain}`, { logger, timeout: 60 });
  const check = (what, got, want) => {
    if (String(got) !== String(want)) throw new Error(`${what}: ${got}, want ${want}`);
  };
  check("set", await client.set("k", "v", { expires: 60 }), true);
  check("get", (await client.get("k")).value, "v");
  check("get of a missing key", (await client.get("missing")).value, null);
  check("add", await client.add("k", "w", {}), false);
  check("increment", (await client.increment("n", 2, { initial: 5 })).value, 5);
  check("increment again", (await client.increment("n", 2, {})).value, 7);
  check("delete", await client.delete("k"), true);
  client.close();

  const wrong = Client.create(`user:wrong@127.0.0.1:${plain}`, { logger, timeout: 60, retries: 1 });
  const refused = await wrong.get("n").then(() => false, () => true);
  wrong.close();
  if (!refused) throw new Error("a wrong password was accepted");
  console.log("ok");
}

run().catch((err) => {
  console.error(err);
  process.exit(1);
});
