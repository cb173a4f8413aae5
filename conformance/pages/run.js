// The pages in a real browser, against a real broker. A line "PASS|FAIL pages: name" for each check. If $SCREENSHOTS names
// a folder, it gets screenshots of every page at two widths, light and dark.
//   node conformance/pages/run.js [GROUP|WORD...]    only these groups, or the checks with one of the words in their name
'use strict';
const { Broker } = require('./broker.js');
const { start, unconfirmed } = require('./browser.js');
const { Api, seed } = require('./seed.js');

/** These groups use the common seed, and the others make all that they need. web_pages.py must name each group. */
const SEEDED = ['looks', 'overview', 'units', 'walks', 'acts', 'retry_rules', 'flow', 'questions', 'message_lists', 'cluster', 'guards', 'night'];
const GROUPS = [...SEEDED, 'links', 'schedules', 'streams', 'oauth', 'message_actions', 'changes', 'place', 'policies', 'objects', 'administration'];
const CHECKS = GROUPS.flatMap((group) => require(`./${group}.js`).checks.map((check) => ({ ...check, group })));

async function main() {
  const words = process.argv.slice(2);
  const wanted = CHECKS.filter((c) => words.length === 0 || words.some((w) => (GROUPS.includes(w) ? c.group === w : c.name.includes(w))));
  const broker = await Broker.make();
  const browser = await start();
  let failed = 0;
  let seeded = null;
  const at_end = [];   // ends what several checks share
  try {
    const api = new Api(broker.base);
    if (wanted.some((c) => SEEDED.includes(c.group))) seeded = await seed(api, broker.url);
    const world = { api, base: broker.base, broker, browser, seeded, at_end };
    for (const { name, run } of wanted) {
      const contexts = new Set(browser.contexts());
      try {
        unconfirmed.length = 0;
        await run(world);
        if (unconfirmed.length > 0) throw new Error(`a change without a dry run: ${unconfirmed[0]}`);
        console.log(`PASS pages: ${name}`);
      } catch (error) {
        ++failed;
        console.log(`FAIL pages: ${name}: ${String(error.message).split('\n').slice(0, 6).join(' | ').slice(0, 1500)}`);
        if (process.env.VERBOSE) console.error(error.stack);
      }
      for (const context of browser.contexts()) if (!contexts.has(context)) await context.close();
    }
  } finally {
    await seeded?.stop();
    await browser.close();
    for (const end of at_end.reverse()) await end();
    await broker.end();
  }
  return failed ? 1 : 0;
}

// The exit is said: a client that the broker has closed may leave a timer behind.
main().then((status) => process.exit(status), (error) => {
  console.log(`FAIL pages: ${String(error.message).split('\n')[0]}`);
  process.exit(1);
});
