import Core
import HTTP
import HTTPServer

/// A page on which readers of the OpenAPI document try its operations. It loads nothing from other hosts.
enum DocumentationPage {
  static let response: HTTPResponse = {
    var response = HTTPResponse(contentType: "text/html; charset=utf-8", body: ByteBuffer(page))
    response.fields.append("Content-Security-Policy", policy)
    return response
  }()

  /// The page runs its own script and style only. `Tests/System/bangumi/openapi.py` prints their hashes after a change.
  private static let policy = [
    "default-src 'none'", "connect-src 'self'", "base-uri 'none'",
    "form-action 'none'", "frame-ancestors 'none'",
    "script-src 'sha256-7LOiliTANMSt53lm0OmUfuFYt9RG42XVeJE9l92wTGo='",
    "style-src 'sha256-/+xy5K4rFdzdpyn2kekUDga+U3HY/O4EkssNASyFqn0='",
  ].joined(separator: "; ")

  private static let page = #"""
    <!doctype html>
    <html lang="en">
    <meta charset="utf-8">
    <meta name="viewport" content="width=device-width">
    <title>API</title>
    <style>
    :root { color-scheme: light dark; --line: #c8ccd0; --soft: #f3f4f6; --accent: #0b57d0; --bad: #b3261e }
    @media (prefers-color-scheme: dark) { :root { --line: #44494f; --soft: #24272b; --accent: #8ab4f8; --bad: #f2b8b5 } }
    body { font: 1rem/1.5 system-ui, sans-serif; max-width: 60rem; margin: 0 auto; padding: 1rem }
    h1 { margin: 0 } #about { white-space: pre-line } h2 { font-size: 1.1rem; margin: 2rem 0 .5rem }
    input, select, textarea, button { font: inherit; padding: .25rem .5rem; box-sizing: border-box; max-width: 100% }
    textarea, pre, code { font: .875rem/1.4 ui-monospace, monospace }
    textarea { width: 100%; min-height: 7rem }
    pre { background: var(--soft); padding: .5rem; overflow: auto; max-height: 32rem; margin: .5rem 0; white-space: pre-wrap; overflow-wrap: anywhere }
    #tools { display: flex; flex-wrap: wrap; gap: 1rem; position: sticky; top: 0; background: Canvas; padding: .5rem 0; border-bottom: 1px solid var(--line) }
    .operation { scroll-margin-top: 4rem; border: 1px solid var(--line); border-radius: .3rem; margin: .3rem 0 }
    .operation > summary { padding: .3rem .6rem; cursor: pointer; overflow-wrap: anywhere }
    .operation > form { padding: .3rem .6rem .6rem; border-top: 1px solid var(--line) }
    .method { display: inline-block; min-width: 4.8rem; font-weight: bold; color: var(--accent) }
    .field { display: grid; grid-template-columns: 10rem 14rem 1fr; gap: .2rem .8rem; align-items: center; margin: .3rem 0 }
    .text { opacity: .75 } .bad { color: var(--bad) }
    :focus-visible { outline: 2px solid var(--accent); outline-offset: 1px }
    @media (max-width: 40rem) { .field { grid-template-columns: 1fr } }
    </style>
    <h1>API</h1>
    <p id="about" class="text">Loading the description…</p>
    <noscript>This page needs JavaScript. The description is in openapi.json.</noscript>
    <div id="tools">
      <label>Access token <input id="token" type="password" autocomplete="off" spellcheck="false"></label>
      <label>Find <input id="find" type="search" placeholder="path or text"></label>
    </div>
    <main></main>
    <script>
    'use strict'
    const byId = id => document.getElementById(id)
    let api

    function element(name, properties = {}, ...children) {
      const result = Object.assign(document.createElement(name), properties)
      result.append(...children)
      return result
    }

    /** The schema behind references, without null. */
    function resolve(schema) {
      while (schema.$ref) schema = api.components.schemas[schema.$ref.split('/').pop()]
      const others = (schema.anyOf ?? []).filter(part => part.type !== 'null')
      return others.length === 1 ? resolve(others[0]) : schema
    }

    /** A schema as text, in the manner of TypeScript. */
    function typeText(schema, indent = '') {
      const isNullable = [schema.type].flat().includes('null') || schema.anyOf?.some(part => part.type === 'null')
      const plain = resolve(schema)
      const parts = plain.allOf ?? plain.anyOf
      const type = [plain.type].flat()[0]
      let text = type ?? 'any'
      if (parts) text = parts.map(part => typeText(part, indent)).join(plain.allOf ? ' & ' : ' | ')
      else if (plain.enum) text = plain.enum.map((value, i) => value + (plain['x-enum-varnames'] ? ' ' + plain['x-enum-varnames'][i] : '')).join(' | ')
      else if (type === 'array') text = '[' + typeText(plain.items, indent) + ']'
      else if (plain.properties) {
        const members = Object.entries(plain.properties).map(([name, member]) => {
          const mark = plain.required?.includes(name) ? '' : '?'
          const note = member.description ? '  // ' + member.description : ''
          return `${indent}  ${name}${mark}: ${typeText(member, indent + '  ')}${note}\n`
        })
        text = `{\n${members.join('')}${indent}}`
      } else if (plain.additionalProperties) text = '{ [name]: ' + typeText(plain.additionalProperties, indent) + ' }'
      return isNullable ? text + ' | null' : text
    }

    /** A value with the required members, to begin with. */
    function sample(schema) {
      const plain = resolve(schema)
      if (plain.enum) return plain.enum[0]
      if (plain.type === 'array') return []
      if (plain.type !== 'object') return plain.type === 'string' ? '' : plain.minimum ?? 0
      return Object.fromEntries((plain.required ?? []).map(name => [name, sample(plain.properties[name])]))
    }

    function field(parameter, prefix) {
      const schema = resolve(parameter.schema)
      const values = schema.type === 'boolean' ? ['true', 'false'] : schema.enum
      const id = `${prefix}-${parameter.name}`
      const input = element(values ? 'select' : 'input', { id, name: parameter.name, required: parameter.required })
      if (values) {
        input.append(element('option', { value: '' }, '–'), ...values.map((value, i) =>
          element('option', { value }, [value, schema['x-enum-varnames']?.[i]].filter(text => text !== undefined).join(' '))))
      } else if (schema.type === 'integer') {
        Object.assign(input, { type: 'number', min: schema.minimum ?? '', max: schema.maximum ?? '', placeholder: schema.default ?? '' })
      }
      return element('div', { className: 'field' },
        element('label', { htmlFor: id }, parameter.name + (parameter.required ? ' *' : '')), input,
        element('span', { className: 'text' }, parameter.description ?? ''))
    }

    function form(method, path, operation) {
      const parameters = operation.parameters ?? []
      const body = operation.requestBody?.content['application/json'].schema
      const result = element('div')
      const content = element('form', {}, ...parameters.map(parameter => field(parameter, operation.operationId)))
      if (body) {
        content.append(element('label', {}, 'Body',
          element('textarea', { name: ' body', spellcheck: false, value: JSON.stringify(sample(body), null, 2) })),
        element('details', {}, element('summary', {}, 'Members of the body'), element('pre', { tabIndex: 0 }, typeText(body))))
      }
      const responses = Object.entries(operation.responses).map(([status, response]) => {
        const schema = response.content?.['application/json']?.schema
        return `${status} ${response.description}${schema && status < 300 ? '\n' + typeText(schema) : ''}\n`
      })
      const scopes = (operation.security ?? []).flatMap(security => Object.values(security).flat())
      content.append(
        element('details', {}, element('summary', {}, 'Responses'), element('pre', { tabIndex: 0 }, responses.join(''))),
        element('p', {}, element('button', {}, 'Send'), scopes.length ? ' needs an access token with the scope ' + scopes.join(', ') : ''), result)
      content.addEventListener('submit', event => {
        event.preventDefault()
        const value = name => content.elements[name].value
        const used = parameters.filter(parameter => parameter.in === 'query' && value(parameter.name) !== '')
        const query = new URLSearchParams(used.map(({ name }) => [name, value(name)])).toString()
        const target = path.replace(/{(\w+)}/g, (_, name) => encodeURIComponent(value(name)))
        send(method, new URL('.' + target + (query && '?' + query), document.baseURI), body && value(' body'), result)
      })
      content.addEventListener('keydown', event => {
        if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) content.requestSubmit()
      })
      return content
    }

    async function send(method, url, body, result) {
      const headers = {}
      const token = byId('token').value.trim()
      if (token) headers.Authorization = 'Bearer ' + token
      if (body !== undefined) headers['Content-Type'] = 'application/json'
      const line = element('p', { role: 'status' }, 'Waiting…')
      result.replaceChildren(line)
      const start = performance.now()
      try {
        const response = await fetch(url, { method, headers, body, redirect: 'manual' })
        if (response.type === 'opaqueredirect') {
          line.replaceChildren('A redirect, which browsers hide from pages: ', element('a', { href: url, target: '_blank', rel: 'noreferrer' }, 'follow it'))
          return
        }
        let text = await response.text()
        try { text = JSON.stringify(JSON.parse(text), null, 2) } catch { /* The text is shown as it is. */ }
        line.textContent = `${response.status} ${response.statusText}, ${Math.round(performance.now() - start)} ms`
        line.className = response.ok ? '' : 'bad'
        const fields = [...response.headers].map(([name, value]) => `${name}: ${value}\n`).join('')
        result.append(element('pre', { tabIndex: 0 }, `${method} ${url}\n\n${fields}`), element('pre', { tabIndex: 0 }, text || 'No body.'))
      } catch (error) {
        line.textContent = 'No response: ' + error.message
        line.className = 'bad'
      }
    }

    function show() {
      document.title = document.querySelector('h1').textContent = api.info.title
      byId('about').textContent = `${api.info.summary ?? ''}. Version ${api.info.version}.\n\n${(api.info.description ?? '').replaceAll('`', '')}`
      const sections = new Map((api.tags ?? []).map(tag => [tag.name, element('section', {}, element('h2', {}, `${tag.description} (${tag.name})`))]))
      for (const [path, item] of Object.entries(api.paths)) {
        for (const [name, operation] of Object.entries(item)) {
          const method = name.toUpperCase()
          const entry = element('details', { className: 'operation', id: operation.operationId },
            element('summary', {}, element('span', { className: 'method' }, method), element('code', {}, path), ' ', operation.summary ?? ''))
          entry.addEventListener('toggle', () => { if (entry.open && entry.children.length === 1) entry.append(form(method, path, operation)) })
          const tag = operation.tags?.[0] ?? 'Others'
          if (!sections.has(tag)) sections.set(tag, element('section', {}, element('h2', {}, tag)))
          sections.get(tag).append(entry)
        }
      }
      document.querySelector('main').replaceChildren(...sections.values())
      const linked = byId(location.hash.slice(1))
      if (linked?.matches('details')) { linked.open = true; linked.scrollIntoView() }
    }

    byId('find').addEventListener('input', event => {
      const words = event.target.value.toLowerCase().split(/\s+/)
      for (const section of document.querySelectorAll('section')) {
        const entries = [...section.querySelectorAll('.operation')]
        for (const entry of entries) {
          const text = (entry.id + entry.firstChild.textContent + section.firstChild.textContent).toLowerCase()
          entry.hidden = !words.every(word => text.includes(word))
        }
        section.hidden = entries.every(entry => entry.hidden)
      }
    })

    fetch('openapi.json').then(response => response.json()).then(description => { api = description; show() })
      .catch(error => { byId('about').textContent = 'The description cannot be read: ' + error.message })
    </script>
    </html>

    """#
}
