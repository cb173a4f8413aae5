// What all changes on the pages share.
'use strict';
module.exports = { checks: [] };
