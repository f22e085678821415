// Prints the GraphQL schema that PostGraphile finds, and its answers to members, guests and strangers.
const { lexicographicSortSchema, printSchema } = require("graphql");
const serve = require("./server.cjs");

async function main() {
  const { schema, url } = await serve(0);
  const lines = [printSchema(lexicographicSortSchema(schema))];
  async function ask(user, team, query) {
    const headers = { "content-type": "application/json", authorization: `${user} ${team}` };
    const response = await fetch(url, { method: "POST", headers, body: JSON.stringify({ query }) });
    if (!response.ok) throw new Error(`${query}: ${await response.text()}`);
    const { data, errors } = await response.json();
    lines.push(`${user}/${team} ${query} => ${JSON.stringify([data, errors?.map((e) => `${e.errcode} ${e.message}`)])}`);
  }

  // User n writes in team n, and is a guest in team n - 1.
  for (let n = 1; n <= 4; n++) {
    const change = (mutation) => ask(n, n, `mutation { ${mutation} }`);
    await change(`createUser(input: {user: {email: "u${n}@example.com", name: "User ${n}"}}) { user { id } }`);
    await change(`createTeam(input: {team: {name: "Team ${n}"}}) { team { id } }`);
    await change(`createMembership(input: {membership: {teamId: ${n}, memberId: ${n}}}) { teamByTeamId { name } }`);
    await change(`createMembership(input: {membership: {teamId: ${n}, memberId: ${n + 1}, mayWrite: false}}) { membership { nodeId } }`);
    await change(`createProject(input: {project: {name: "Project ${n}"}}) { project { id teamId } }`);
    await change(`createNote(input: {note: {body: "Note ${n}"}}) { note { id userByUserId { name } } }`);
    for (const title of ["Plan", "Build", "Ship"]) {
      await change(`createTask(input: {task: {projectId: ${n}, title: "${title}"}}) { task { id project { name } } }`);
    }
  }
  for (const [user, team] of [["", ""], [4, 1], [2, 1], [1, 1], [3, 3]]) {
    const n = team || 1;
    for (const query of [
      "{ me { name notesByUserId { nodes { body } } } }",
      "{ allNotes { totalCount nodes { id body } } }",
      "{ noteById(id: 1) { body } }",
      '{ userByEmail(email: "u2@example.com") { name } }',
      "{ allUsers(first: 2, offset: 1, orderBy: NAME_DESC) { totalCount nodes { name } } }",
      `{ allMemberships(condition: {memberId: ${user || 0}}) { nodes { mayWrite teamByTeamId { name } } } }`,
      `{ teamById(id: ${n}) { name membershipsByTeamId { totalCount } projectsByTeamId { nodes { name } } } }`,
      "{ allProjects { nodes { name tasks(condition: {done: false}) { totalCount nodes { title } } } } }",
      "{ allProjects { nodes { openTasks } } }",
      "{ allTasks(first: 2, orderBy: TITLE_ASC) { edges { cursor node { title project { name } } } pageInfo { hasNextPage } } }",
      '{ searchTasks(word: "i") { nodes { title } } }',
      `mutation { updateTaskByTeamIdAndId(input: {teamId: ${n}, id: ${3 * n}, taskPatch: {done: true}}) { task { done } } }`,
      `mutation { createTask(input: {task: {projectId: ${n}, title: ""}}) { task { title } } }`,
      'mutation { createTask(input: {task: {projectId: 2, title: "Of another team"}}) { task { title } } }',
      'mutation { createNote(input: {note: {userId: 2, body: "For user 2"}}) { note { body } } }',
      'mutation { createUser(input: {user: {email: "u1@example.com", name: "Twin"}}) { user { name } } }',
      `mutation { finishProject(input: {project: ${n}}) { tasks { done } } }`,
      `mutation { updateNoteById(input: {id: ${n}, notePatch: {body: "Edited"}}) { note { body } } }`,
      `mutation { deleteNoteById(input: {id: ${n}}) { note { body } } }`,
    ]) {
      await ask(user, team, query);
    }
  }
  await ask(2, 2, "mutation { deleteProjectByTeamIdAndId(input: {teamId: 2, id: 2}) { query { allTasks { totalCount } } } }");
  process.stdout.write(lines.join("\n") + "\n", () => process.exit());
}

main();
