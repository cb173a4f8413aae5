// What the pages make of figures, texts and samples; without a browser.
'use strict';
const path = require('path');
const { ROOT } = require('./broker.js');
const { equal } = require('./walks.js');

/** Joins the files into one module, without their imports. */
const load = (...names) => import('data:text/javascript,' + encodeURIComponent(names
  .map((name) => require('fs').readFileSync(path.join(ROOT, 'src/http/pages/js', name), 'utf8').replace(/^import .*$/gm, '')).join('\n')));

const checks = [];
const check = (name, run) => checks.push({ name, run });

check('timestamps that no calendar has are shown as they are', async () => {
  const f = await load('format.js');
  equal(f.timestamp_text(9000000000000000), '9000000000000000', 'beyond the calendar');
  equal(f.timestamp_text(undefined), '–', 'missing');
  equal(f.timestamp_text(1700000000), f.clock(1700000000000), 'seconds');
});

check('figures are written as people read them', async () => {
  const f = await load('format.js');
  const all = (write, pairs) => { for (const [from, to] of pairs) equal(write(from), to, `${write.name}(${from})`); };
  all(f.count, [[0, '0'], [12345, '12,345'], [undefined, '–'], [null, '–'], [NaN, '–']]);
  equal([0, 1, 2, 1234, undefined].map((n) => f.many(n, 'message')), ['0 messages', '1 message', '2 messages', '1,234 messages', '– messages'], 'many');
  all(f.rate, [[0, '0'], [0.001, '0'], [0.42, '0.42'], [9.999, '10'], [10, '10.0'], [1234.4, '1,234'], [undefined, '–'], [-0.5, '-0.5']]);
  all(f.bytes, [[0, '0 B'], [1023, '1023 B'], [1536, '1.5 KiB'], [20 * 1024 * 1024, '20.0 MiB'], [undefined, '–']]);
  all(f.short_count, [[0, '0'], [950, '950'], [1200, '1.2k'], [3400000, '3.4M'], [0.25, '0.25']]);
  all(f.duration, [[0, '0s'], [250, '250ms'], [1000, '1s'], [1500, '1.5s'], [59999, '1m'], [125000, '2m5s'], [3600000, '1h'],
    [12000000, '3h20m'], [352800000, '4d2h'], [undefined, '–']]);
  all(f.exact_duration, [[0, '0s'], [250, '250ms'], [1005, '1s5ms'], [300000, '5m'], [95400000, '1d2h30m'], [86400001, '1d1ms']]);
  equal(f.from_now(10000, 6000), 'in 4s', 'soon');
  equal(f.from_now(6000, 126000), '2m ago', 'past');
  equal(f.from_now(6000, 6100), 'now', 'now');
  equal(f.from_now(null), '–', 'never');
  equal(f.local_ms(' 2026-11-30 14:00 '), new Date(2026, 10, 30, 14).getTime(), 'a local time');
  const nine = new Date(2026, 10, 1, 9).getTime();
  equal(f.local_ms('11:00', false, nine), new Date(2026, 10, 1, 11).getTime(), 'a time of today');
  equal(f.local_ms('11:00', true, nine), new Date(2026, 9, 31, 11).getTime(), 'a past time that today has not reached');
  equal(f.local_ms('8:05:30', true, nine), new Date(2026, 10, 1, 8, 5, 30).getTime(), 'a past time of today');
  for (const text of ['', '5h', '25:00', '2026-02-30 14:00', '2026-11-30T14:00Z']) equal(Number.isNaN(f.local_ms(text)), true, `"${text}"`);
});

check('characters that hide or turn a text are spelt out', async () => {
  const { visible } = await load('format.js');
  equal(visible('abc\u202egnp.exe \x1b[31m\u009b'), 'abc\\u202egnp.exe \\u001b[31m\\u009b', 'odd');
  equal(visible('größe\t1\r\nשלום'), 'größe\t1\r\nשלום', 'ordinary');
});

check('the value axis of a chart has round steps', async () => {
  const { value_marks } = await load('chart.js');
  equal(value_marks(0, true), [0, 1], 'no messages');
  equal(value_marks(null, true), [0, 1], 'no values');
  equal(value_marks(3, true), [0, 1, 2, 3], 'a few messages');
  equal(value_marks(201050, true), [0, 50000, 100000, 150000, 200000, 250000], 'many messages');
  equal(value_marks(0.6, false), [0, 0.2, 0.4, 0.6], 'a low rate');
  equal(value_marks(117, false), [0, 50, 100, 150], 'a rate');
});

check('rows of a form become the table that they say', async () => {
  const { object_of, rows_of } = await load('format.js', 'form.js');
  const row = (key, value, kind = 'auto') => ({ key, value, kind });
  equal(object_of([row('n', '500'), row('t', 'true'), row('l', '["a"]'), row('w', 'drop-head'), row('s', '500', 'text'), row('', '')]),
    { n: 500, t: true, l: ['a'], w: 'drop-head', s: '500' }, 'object');
  for (const rows of [[row('', '1')], [row('a', '1'), row('a', '2')]]) {
    let told = '';
    try { object_of(rows); } catch (error) { told = error.message; }
    equal(told !== '', true, 'a row that is wrong is told');
  }
  for (const [typed, json] of [['1234567890123456789', '1234567890123456789'], ['-9223372036854775808', '-9223372036854775808'], ['2.0', '2.0'], ['0.5', '0.5'],
    ['[9007199254740993]', '[9007199254740993]'], ...['12345678901234567890', '12e45678', '1.10', '007', '-0', '“5”', '"5"'].map((text) => [text, JSON.stringify(text)])])
    equal(JSON.stringify(object_of([row('v', typed)]).v), json, typed);
  equal(object_of(rows_of({ a: '5', b: 5, c: { d: [1] } })), { a: '5', b: 5, c: { d: [1] } }, 'there and back');
});

module.exports = { checks };
