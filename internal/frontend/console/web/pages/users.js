// The Users page lists users, roles and their permissions.
import { Failure, Header, Key, Notice, Section, Table, html } from '../ui.js'
import { useData } from '../data.js'
import { NONE, plural } from '../format.js'

export default { title: 'Users & roles', place: 32, hotkey: 'u', View }

const names = (all = []) => all.length ? all.map((name, i) => html`${i > 0 && ', '}<${Key} text=${name} max="40" />`) : NONE

function View() {
  // Do not poll, because reading each user or role appends an entry to the raft log.
  const { data, error } = useData('users')
  if (!data) return html`<${Header} name="Users & roles" sentence=${error && 'The users cannot be listed.'} /><${Failure} error=${error} />`
  const { users, roles } = data
  function may(ofRoles = []) {
    if (ofRoles.includes('root')) return 'Everything: all keys, members, users and maintenance'
    const all = ofRoles.flatMap(name => (roles.find(r => r.name === name) ?? { permissions: [{ words: 'See the role', key: name }] }).permissions ?? [])
    return all.length ? all.map(p => html`<p>${p.words} <code><${Key} text=${p.key} /></code>${p.end && html` up to <code><${Key} text=${p.end} /></code>`}</p>`) : html`<span class="t3">No keys</span>`
  }
  const table = (title, rows, count, related, relatedOf, rolesOf) => rows.length > 0 && html`<${Section} title="${title}s" note=${count > rows.length && `the first ${rows.length}`}>
    <${Table} rows=${rows} limit=${25} what=${title.toLowerCase()} columns=${[
      { title, width: 12, cell: r => html`<b><${Key} text=${r.name} /></b>` },
      { title: related, width: 12, look: 'wide t2 wraps', cell: r => names(relatedOf(r)) },
      { title: 'Permissions', look: 'wraps', cell: r => may(rolesOf(r)) }]} /><//>`
  return html`
    <${Header} name="Users & roles" sentence=${!data.enabled ? 'Authentication is off.'
      : data.only_own ? html`<${Key} text=${users[0].name} /> has ${plural(data.role_count, 'role')}.` : `${plural(data.user_count, 'user')} and ${plural(data.role_count, 'role')}.`}>
      ${!data.enabled ? 'Every client that can connect may read and change everything.' : data.only_own ? 'Only users with the root role can see other users.' : 'Authentication is on: a client may do only what its roles allow.'}<//>
    ${!data.enabled && html`<${Notice} title="Authentication lets you restrict each client to its own keys."
      command="${users.some(u => u.name === 'root') ? '' : 'etcdctl user add root && '}etcdctl auth enable">Create users for your clients first. Once authentication is on, clients without credentials are rejected.<//>`}
    ${table('User', users, data.user_count, 'Roles', u => u.roles, u => u.roles)}
    ${table('Role', roles, data.role_count, 'Users', r => users.filter(u => u.roles?.includes(r.name)).map(u => u.name), r => [r.name])}`
}
