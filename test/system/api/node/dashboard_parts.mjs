// The dashboard's modules that need no page: what they make of values and samples.
import assert from 'node:assert/strict'
import test from 'node:test'

import { describe } from '../../../../src/restapi/static/events.mjs'
import { failoverNotice } from '../../../../src/restapi/static/failover.mjs'
import { ACTIONS, possibleActions } from '../../../../src/restapi/static/node_dialog.mjs'
import { details, summary } from '../../../../src/restapi/static/forecast.mjs'
import { marksOf, merge } from '../../../../src/restapi/static/history.mjs'
import { connectionStates, poolCells } from '../../../../src/restapi/static/pool.mjs'
import * as format from '../../../../src/restapi/static/format.mjs'
import { ceiling, linePath, Series, stackedAreas, timeTicks, total } from '../../../../src/restapi/static/series.mjs'
import { sessionsPath, sessionsSummary } from '../../../../src/restapi/static/sessions.mjs'
import { remark } from '../../../../src/restapi/static/topology.mjs'
import { describePeer, leadership } from '../../../../src/restapi/static/watchdog.mjs'

test('numbers as people read them', () => {
  const cases = [
    [format.count, 0, '0'], [format.count, 9.55, '9.6'], [format.count, 1234.4, '1,234'], [format.count, 12345, '12.3k'],
    [format.count, 2.5e6, '2.5M'], [format.bytes, 1023, '1023 B'], [format.bytes, 1536, '1.5 kB'], [format.bytes, 2 ** 34, '16 GB'],
    [format.milliseconds, 0.824, '0.82 ms'], [format.milliseconds, 61.2, '61.2 ms'], [format.milliseconds, 1500, '1.5 s'],
    [format.duration, 0, '0 s'], [format.duration, 3600, '1 h'], [format.duration, 273600, '3 d 4 h'], [format.duration, 86460, '1 d'],
  ]
  for (const [write, value, expected] of cases) assert.equal(write(value), expected)
  for (const write of [format.count, format.bytes, format.milliseconds, format.duration, format.lag]) {
    for (const unknown of [null, undefined, NaN, '5', {}]) assert.equal(write(unknown), '–')
  }
  assert.equal(format.percent(1, 3), '33 %')
  assert.equal(format.percent(1, 0), '–')
  assert.equal(format.lag(0, 12), 'no lag')
  assert.equal(format.lag(16384, 0.23), '16 kB, 0.2 s')
})

test('connections by what they are used for', () => {
  const pool = (database, username, state) => ({ database, username, state })
  const pools = [pool('a', 'x', 'idle'), pool('b', 'x', 'active'), pool('b', 'x', 'pinned'), pool('b', 'y', 'connecting'), pool('a', 'x', 'idle')]
  assert.deepEqual(connectionStates(pools, 16), { active: 2, pinned: 1, idle: 2, free: 11 })
  const listed = { database: 'b', user: 'x', active_connections: 2, limit: 5, limit_name: 'max_pool', limit_in_use: 5, waiting_clients: 4, max_wait_ms: 1500 }
  assert.deepEqual(poolCells(listed), ['b', 'x', '2', '5 (max_pool; other pools use 3)', '4', '1.5 s'])
})

test('a failover is told for a day, or until the former primary is back', () => {
  const event = (type, reason = 'succeeded') => ({ id: 5, type, reason, duration_seconds: 1, old_primary: 0, new_primary: 1, timestamp: '2030-01-01T00:00:00Z' })
  const notice = (events, status, day) => failoverNotice(
    events, [{ node_id: 0, status, former_primary: status !== 'up' }, { node_id: 1, is_primary: true }], [], new Date(`2030-01-0${day}T12:00:00Z`))
  assert.equal(notice([event('failover')], 'down', 9).command, 'bctl nodes recover 0')
  assert.ok(notice([event('failover')], 'up', 1).isSettled)
  assert.match(notice([event('primary_changed', '')], 'down', 1).next, /the tool that promoted/)
  assert.equal(notice([event('failover')], 'up', 2), null)
  assert.equal(notice([event('failover', 'failed')], 'down', 1), null)
  assert.equal(notice([event('primary_changed', ''), event('switchover')], 'up', 1), null)
})

test('lost commits are to be saved before the recovery', () => {
  const timestamp = '2030-01-01T00:00:00Z'
  const notice = (reason, ...operations) => failoverNotice([{ id: 5, type: 'failover', reason, old_primary: 0, new_primary: 1, timestamp }],
    [{ node_id: 0, status: 'down', former_primary: true }, { node_id: 1, is_primary: true }], operations)
  const refusal = { type: 'recovery', node_id: 0, status: 'failed', end_time: timestamp, message: 'the server has commits that the primary lacks' }
  for (const lossy of [notice('211160 bytes of WAL are lost'), notice('0 bytes of WAL are lost', refusal), notice('how much WAL is lost is not known')]) {
    assert.match(`${lossy.loss} ${lossy.next}`, /^Commits (were|may have been) lost.* save .* before a recovery/)
    assert.deepEqual([lossy.command, lossy.action], ['bctl nodes detach 0', undefined])
  }
  const nothing = 'nothing is lost up to the last check of the old primary, but later commits may be missing'
  for (const reason of [nothing, '0 bytes of WAL are lost', 'the node has every synchronous commit; 80 bytes of WAL are lost']) {
    assert.deepEqual([notice(reason).loss, notice(reason).action.label], ['', 'Recover node 0'])
  }
})

test('lost commits are told through later switchovers, and with what the recovery has found', () => {
  const timestamp = '2030-01-01T00:00:00Z'
  const events = (reason) => [{ id: 5, type: 'failover', reason, old_primary: 0, new_primary: 1, timestamp }]
  const switchover = { id: 9, type: 'switchover', reason: 'succeeded', old_primary: 1, new_primary: 2, timestamp }
  const nodes = (status, primary) => [{ node_id: 0, status, former_primary: status !== 'up' }, { node_id: primary, is_primary: true }]
  const later = (reason, status) => failoverNotice([...events(reason), switchover], nodes(status, 2), [], new Date(timestamp))
  assert.equal(later('211160 bytes of WAL are lost', 'down').command, 'bctl nodes detach 0')
  assert.equal(later('211160 bytes of WAL are lost', 'up'), null)
  assert.equal(later('0 bytes of WAL are lost', 'down'), null)
  const recovered = (commits) => failoverNotice(events('0 bytes of WAL are lost'), nodes('up', 1), [{ type: 'recovery', node_id: 0, status: 'succeeded',
    end_time: timestamp, message: `it streams; warning: only this server has 9000 bytes of WAL with ${commits}; saved in /wal` }], new Date(timestamp))
  assert.equal(recovered('3 commits').loss, 'Commits were lost: only node 0 had 9000 bytes of WAL with 3 commits; saved in /wal.')
  assert.equal(recovered('0 commits').loss, '')
})

test('taking the primary out says that writes stop', () => {
  for (const { question } of [ACTIONS.drain, ACTIONS.detach]) {
    assert.deepEqual([true, false].map((primary) => question({ is_primary: primary }).includes('all writes stop')), [true, false])
  }
})

test('actions that make sense', () => {
  const cases = [['up', 'standby', 'drain detach promote'], ['up', 'primary', 'drain detach'], ['detached', 'standby', 'attach recover'],
    ['quarantined', 'primary', 'attach recover'], ['draining', 'standby', 'detach attach'], ['down', 'standby', 'detach recover']]
  for (const [status, role, expected] of cases) {
    const possible = Object.entries(possibleActions({ status, role })).filter(([, yes]) => yes).map(([name]) => name)
    assert.equal(possible.join(' '), expected, `${role} ${status}`)
  }
})

test('why a server is not used', () => {
  const cases = [['up', 'primary', ''], ['up', 'unknown', 'no password'], ['down', 'standby', 'no password'], ['detached', 'standby', '']]
  for (const [status, role, expected] of cases) {
    assert.equal(remark({ status, role, last_error: 'no password' }), expected, `${role} ${status}`)
  }
})

test('events as people tell them', () => {
  const nameOf = (id) => `db${id}`
  const cases = [
    [{ type: 'node_status', node_id: 2, reason: 'up -> down' }, 'db2: up → down'],
    [{ type: 'primary_changed', node_id: 1, old_primary: null, reason: 'db1' }, 'The primary is db1'],
    [{ type: 'primary_changed', node_id: 1, old_primary: 1, reason: 'db1' }, 'The primary is db1'],
    [{ type: 'primary_changed', node_id: 1, old_primary: 0, reason: 'db1' }, 'New primary: db1'],
    [{ type: 'primary_changed', node_id: null, reason: 'none' }, 'There is no primary'],
    [{ type: 'switchover', node_id: 1, reason: 'succeeded' }, 'Switchover to db1 succeeded'],
    [{ type: 'failover', node_id: null, reason: 'failed: no standby can be promoted' }, 'Failover failed. No standby can be promoted.'],
    [{ type: 'recovery', node_id: 0, reason: 'failed: recovery_command failed: no ssh' }, 'Recovery of db0 failed. recovery_command failed: no ssh.'],
    [{ type: 'node_status', node_id: 2, reason: 'up -> down: connection failed: refused' }, 'db2: up → down. Connection failed: refused.'],
    [{ type: 'schedule', node_id: 2, reason: 'skipped: a restart' }, 'Schedule. Skipped: a restart.'],
    [{ type: 'paused', node_id: null, reason: '' }, 'Paused'],
    [{ type: 'of_tomorrow', node_id: null, reason: '' }, 'of_tomorrow'],
  ]
  for (const [event, expected] of cases) assert.equal(describe(event, nameOf), expected)
})

test('times of another day have a date', () => {
  const now = new Date(2026, 5, 7, 12, 0, 0)
  assert.equal(format.clock(new Date(2026, 5, 7, 9, 5, 1).toISOString(), now), '09:05:01')
  assert.equal(format.clock(new Date(2026, 5, 6, 9, 5, 1).toISOString(), now), '6/6 09:05:01')
  assert.equal(format.clock('yesterday', now), '–')
})

test('a series forgets what is older than it shows', () => {
  const series = new Series(100000)
  for (let time = 0; time <= 300000; time += 1000) series.add(time, { 0: time, 1: 1 })
  assert.equal(series.samples.length, 101)
  assert.equal(series.span, 100000)
  assert.equal(total(series.last), 300001)
  assert.equal(series.at(250400).time, 250000)
  assert.equal(series.at(0).time, 200000)
})

test('areas lie on each other, and the newest sample is at the right', () => {
  const series = new Series(10000)
  series.add(0, { 0: 10, 1: 10 })
  series.add(10000, { 0: 20, 1: 20 })
  const [first, second] = stackedAreas(series, 40)
  assert.equal(first.path, 'M0.0,75.00L1000.0,50.00L1000.0,100.00L0.0,100.00Z')
  assert.equal(second.path, 'M0.0,50.00L1000.0,0.00L1000.0,50.00L0.0,75.00Z')
  assert.equal(linePath(series, '0', 40), 'M0.0,75.00L1000.0,50.00h0')
  assert.equal(linePath(series, 'nothing', 40), '')
})

test('a chart has ticks at round times of day', () => {
  const ticksOf = (minutes) => {
    const series = new Series(3600000)
    const now = new Date(2026, 5, 7, 12, 1, 6).getTime()
    for (const time of [now - minutes * 60000, now]) series.add(time, {})
    return timeTicks(series).map(({ x, text }) => `${Math.round(x)} ${text}`)
  }
  assert.deepEqual(ticksOf(1), ['150 12:00:15', '400 12:00:30', '650 12:00:45', '900 12:01:00'])
  assert.deepEqual(ticksOf(5), ['180 11:57', '380 11:58', '580 11:59', '780 12:00', '980 '])
  assert.deepEqual(ticksOf(60), ['232 11:15', '482 11:30', '732 11:45', '982 '])
})

test('no shape bridges a time without samples', () => {
  const series = new Series(100000)
  for (const time of [0, 5000, 95000, 100000]) series.add(time, { 0: 1 })
  assert.equal(linePath(series, '0', 1), 'M0.0,0.00L50.0,0.00h0M950.0,0.00L1000.0,0.00h0')
  assert.equal(stackedAreas(series, 1)[0].path.match(/Z/g).length, 2)
})

test('fetched samples replace the known ones of their time', () => {
  const samples = (...times) => times.map((time) => ({ time }))
  assert.deepEqual(merge(samples(0, 4999, 7000), samples(5000, 9000)), samples(0, 5000, 9000))
  assert.deepEqual(merge(samples(0, 5000), samples(3601000)), samples(5000, 3601000))
  assert.deepEqual(merge(samples(0), []), samples(0))
})

test('each change of the primary has one mark', () => {
  const event = (second, type, from, to, reason = 'succeeded') =>
    ({ timestamp: new Date(second * 1000).toISOString(), type, old_primary: from, new_primary: to, reason, duration_seconds: 4 })
  const events = [
    event(0, 'primary_changed', null, 0), event(5, 'reloaded', null, null),
    event(10, 'primary_changed', 0, null), event(11, 'primary_changed', 0, 1), event(14, 'switchover', 0, 1),
    event(50, 'failover', 1, null, 'failed: no standby'), event(60, 'primary_changed', 1, 1), event(90, 'primary_changed', 1, 2),
  ]
  assert.deepEqual(marksOf(events, (id) => `db${id}`), [
    { time: 14000, text: 'Switchover to db1' }, { time: 50000, text: 'Failover failed' }, { time: 90000, text: 'Change of the primary to db2' },
  ])
})

test('the list of sessions is always limited, and says so', () => {
  assert.equal(sessionsPath([['state', ''], ['user', 'a&b+c d']], '-id'), 'sessions?user=a%26b%2Bc%20d&sort=-id&limit=100')
  assert.equal(sessionsSummary(100, 10000), 'The first 100 of 10,000 sessions. Filter or sort to see others.')
  assert.equal(sessionsSummary(1, 1), '1 session')
})

test('a scale ends at a round number', () => {
  for (const [value, expected] of [[0, 1], [0.13, 0.15], [1, 1], [1911, 2000], [2001, 3000], [9000, 10000]]) {
    assert.ok(Math.abs(ceiling(value) - expected) < 1e-9, `${value}: ${ceiling(value)}`)
  }
})

test('what a loss of the primary would mean, in words', () => {
  const name = (id) => `db${id}`
  const wait = { detection: 0, confirmation: 3, promotion: 0.25, replay: 0, measured_failovers: 2, silent_detection: 7 }
  const good = { ready: true, obstacle: null, successor: 1, primary_lost: false, lost_bytes: 2048, wait_seconds: 3.25, wait, sessions: [], transactions_failed: 0, remarks: [] }
  assert.equal(summary(good, name), 'db1 would become the primary, losing the last 2.0 kB of WAL. Sessions wait for about 3.3 s.')
  assert.deepEqual(details(good), ['3.0 s to confirm the failure, 0.3 s for the promotion (measured)'])
  const bad = { ...good, ready: false, successor: null, obstacle: 'failover is off', primary_lost: true }
  assert.equal(summary(bad, name), 'No standby can be promoted. Failover is off.')
  assert.equal(summary({ ...bad, obstacle: 'no standby is available for promotion; node 1: the node is down' }, name), 'No standby can be promoted.')
  const sessions = [{ application_name: 'report', reason: 'temporary table', sessions: 2 }]
  assert.deepEqual(details({ ...good, sessions, transactions_failed: 4, remarks: ['a remark'] }).slice(1), [
    '4 transactions would fail', '2 sessions of report would end: temporary table', 'a remark',
  ])
})

test('who leads the pgbalancers, in words', () => {
  const peer = { node_id: 0, hostname: 'a', status: 'STANDBY', is_leader: false, is_self: false, witness: false, silent_seconds: 0.1, has_virtual_ip: false, lost_nodes: [], clock_ahead_seconds: -2.9, gap: '' }
  const led = { reason: '', since: null, virtual_ip: null, writes: true, nodes: [peer, { ...peer, node_id: 1, hostname: 'b', is_leader: true, has_virtual_ip: true }] }
  const cases = [
    [{}, 'b (1) is the leader.'],
    [{ virtual_ip: '192.0.2.9' }, 'b (1) is the leader. The virtual address 192.0.2.9 is at b (1).'],
    [{ virtual_ip: '192.0.2.9', nodes: [{ ...peer, is_leader: true }] }, 'a (0) is the leader. The virtual address 192.0.2.9 is not assigned.'],
    [{ nodes: [peer], reason: 'alone', writes: false }, 'There is no leader: alone. This pgbalancer refuses writes.'],
    [{ cut_off: true, writes: false }, 'b (1) is the leader. This pgbalancer cannot reach most of the others. This pgbalancer refuses writes.'],
  ]
  for (const [difference, expected] of cases) assert.equal(leadership({ ...led, ...difference }), expected)
  const peers = [
    [{}, 'a (0): is on standby'], [{ is_self: true, status: 'LEADER' }, 'a (0): this pgbalancer is the leader'],
    [{ status: 'LOST', silent_seconds: 75, lost_nodes: [1, 2] }, 'a (0): is lost, silent for 1 min 15 s, does not reach servers 1, 2'],
    [{ is_self: true, cut_off: true }, 'a (0): this pgbalancer is cut off'],
    [{ status: 'SHUTDOWN', witness: true }, 'a (0): was stopped, a witness'],
    [{ clock_ahead_seconds: -75, gap: 'no file' }, 'a (0): is on standby, its clock is 1 min 15 s behind, has not applied all of the shared configuration: no file'],
  ]
  for (const [difference, expected] of peers) assert.equal(describePeer({ ...peer, ...difference }), expected)
})
