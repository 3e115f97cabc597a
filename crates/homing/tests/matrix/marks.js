// Files through which the test follows and holds each call; see marks.py.

const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");

exports.recordRun = (call) => fs.appendFileSync(`runs/${call}`, `${process.env.SERVER_NAME}\n`);
exports.hasRun = (call) => fs.existsSync(`runs/${call}`);
exports.recordBegun = (call) => fs.writeFileSync(`begun/${call}`, "");

exports.released = async (call) => {
  while (fs.existsSync(`holds/${call}`)) await sleep(500);
};
