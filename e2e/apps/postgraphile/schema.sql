-- A task tracker whose rules are all in the database. A request has its user and its current team in settings, as claims of a token would be.
CREATE FUNCTION current_user_id() RETURNS int LANGUAGE sql STABLE AS $$ SELECT nullif(current_setting('jwt.claims.user_id', true), '')::int $$;
CREATE FUNCTION current_team_id() RETURNS int LANGUAGE sql STABLE AS $$ SELECT nullif(current_setting('jwt.claims.team_id', true), '')::int $$;

CREATE TABLE users (id serial PRIMARY KEY, email text NOT NULL UNIQUE, name text NOT NULL);
CREATE TABLE notes (
  id serial PRIMARY KEY,
  user_id int NOT NULL DEFAULT current_user_id() REFERENCES users,
  body text NOT NULL
);

CREATE TABLE teams (id serial PRIMARY KEY, name text NOT NULL);
CREATE TABLE memberships (
  team_id int NOT NULL REFERENCES teams,
  member_id int NOT NULL,
  may_write boolean NOT NULL DEFAULT true,
  PRIMARY KEY (team_id, member_id)
);
CREATE TABLE projects (
  team_id int NOT NULL DEFAULT current_team_id() REFERENCES teams,
  id serial,
  name text NOT NULL,
  PRIMARY KEY (team_id, id)
);
CREATE TABLE tasks (
  team_id int NOT NULL DEFAULT current_team_id() REFERENCES teams,
  id serial,
  project_id int NOT NULL,
  title text NOT NULL CHECK (title <> ''),
  done boolean NOT NULL DEFAULT false,
  PRIMARY KEY (team_id, id),
  CONSTRAINT task_project FOREIGN KEY (team_id, project_id) REFERENCES projects ON DELETE CASCADE
);
COMMENT ON CONSTRAINT task_project ON tasks IS E'@fieldName project\n@foreignFieldName tasks';

-- The server connects as the owner of the tables, so the policies are forced.
ALTER TABLE notes ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE projects ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE tasks ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON notes USING (user_id = current_user_id());
CREATE POLICY member ON projects
  USING (team_id = current_team_id() AND EXISTS (SELECT FROM memberships m WHERE m.team_id = projects.team_id AND m.member_id = current_user_id()));
CREATE POLICY member ON tasks
  USING (team_id = current_team_id() AND EXISTS (SELECT FROM memberships m WHERE m.team_id = tasks.team_id AND m.member_id = current_user_id()))
  WITH CHECK (EXISTS (SELECT FROM memberships m WHERE m.team_id = tasks.team_id AND m.member_id = current_user_id() AND m.may_write));

CREATE FUNCTION me() RETURNS users LANGUAGE sql STABLE AS $$ SELECT * FROM users WHERE id = current_user_id() $$;
CREATE FUNCTION search_tasks(word text) RETURNS SETOF tasks LANGUAGE sql STABLE AS $$
  SELECT * FROM tasks WHERE title ILIKE '%' || word || '%' ORDER BY id
$$;
CREATE FUNCTION projects_open_tasks(p projects) RETURNS int LANGUAGE sql STABLE AS $$
  SELECT count(*)::int FROM tasks WHERE team_id = p.team_id AND project_id = p.id AND NOT done
$$;
CREATE FUNCTION finish_project(project int) RETURNS SETOF tasks LANGUAGE sql AS $$
  UPDATE tasks SET done = true WHERE project_id = project AND NOT done RETURNING *
$$;
