-- daily-totals
SELECT created_at::date AS day, count(*) AS events, sum(amount) AS revenue, avg(duration_ms) AS duration
FROM events GROUP BY day ORDER BY day;

-- daily-users
SELECT e.created_at::date AS day, u.country, count(DISTINCT e.user_id) AS users
FROM events e JOIN users u ON u.id = e.user_id
GROUP BY day, u.country ORDER BY day, country;

-- sessions
SELECT created_at::date AS day, count(*) AS sessions
FROM (SELECT created_at, created_at - lag(created_at) OVER (PARTITION BY user_id ORDER BY created_at) AS pause FROM events) e
WHERE pause IS NULL OR pause > interval '30 minutes'
GROUP BY day ORDER BY day;

-- above-average
SELECT kind, count(*) AS events FROM events
WHERE duration_ms > (SELECT avg(duration_ms) FROM events)
GROUP BY kind ORDER BY kind;

-- percentiles
SELECT kind, percentile_cont(ARRAY[0.5, 0.95, 0.99]) WITHIN GROUP (ORDER BY duration_ms) AS durations
FROM events GROUP BY kind ORDER BY kind;

-- stddev
SELECT u.plan, avg(e.duration_ms) AS mean, stddev(e.duration_ms) AS deviation
FROM events e JOIN users u ON u.id = e.user_id
GROUP BY u.plan ORDER BY plan;

-- funnel
WITH firsts AS (
  SELECT user_id, min(created_at) FILTER (WHERE kind = 'view') AS viewed, min(created_at) FILTER (WHERE kind = 'cart') AS carted,
    max(created_at) FILTER (WHERE kind = 'purchase') AS bought
  FROM events GROUP BY user_id)
SELECT count(viewed) AS viewed, count(*) FILTER (WHERE carted > viewed) AS carted, count(*) FILTER (WHERE carted > viewed AND bought > carted) AS bought
FROM firsts;

-- retention
WITH cohorts AS (SELECT user_id, min(created_at)::date AS first_day FROM events GROUP BY user_id)
SELECT c.first_day, (e.created_at::date - c.first_day) / 7 AS week, count(DISTINCT e.user_id) AS users
FROM cohorts c JOIN events e USING (user_id)
GROUP BY c.first_day, week ORDER BY first_day, week;

-- top-items
SELECT i.id, i.title, creator.id AS creator, creator.country, count(*) AS views
FROM events e JOIN items i ON i.id = e.item_id JOIN users creator ON creator.id = i.creator_user_id
WHERE e.kind = 'view'
GROUP BY i.id, i.title, creator.id ORDER BY views DESC LIMIT 20;

-- distinct-items
SELECT kind, count(DISTINCT item_id) AS items, count(*) AS events
FROM events GROUP BY kind ORDER BY kind;

-- all-categories
SELECT c.name, count(e.item_id) AS purchases, coalesce(sum(e.amount), 0) AS revenue
FROM categories c LEFT JOIN items i ON i.category_id = c.id LEFT JOIN events e ON e.item_id = i.id AND e.kind = 'purchase'
GROUP BY c.name ORDER BY name;

-- never-bought
SELECT u.plan, count(*) AS users FROM users u
WHERE NOT EXISTS (SELECT FROM events e WHERE e.user_id = u.id AND e.kind = 'purchase')
GROUP BY u.plan ORDER BY plan;

-- correlated
SELECT i.id, i.title, (SELECT sum(e.amount) FROM events e WHERE e.item_id = i.id) AS revenue
FROM items i WHERE i.category_id <= 3
ORDER BY revenue DESC NULLS LAST LIMIT 10;

-- running-total
SELECT created_at::date AS day, kind, count(*) AS events, sum(count(*)) OVER (PARTITION BY kind ORDER BY created_at::date) AS so_far
FROM events GROUP BY day, kind ORDER BY day, kind;

-- top-buyers
SELECT country, place, id, spent
FROM (SELECT u.country, u.id, sum(e.amount) AS spent, rank() OVER (PARTITION BY u.country ORDER BY sum(e.amount) DESC) AS place
  FROM users u JOIN events e ON e.user_id = u.id WHERE e.kind = 'purchase' GROUP BY u.id) buyers
WHERE place <= 3 ORDER BY country, place;

-- last-event
SELECT kind, count(*) AS users
FROM (SELECT DISTINCT ON (user_id) kind FROM events ORDER BY user_id, created_at DESC, kind) latest
GROUP BY kind ORDER BY kind;

-- trade
SELECT buyer.country AS buyer, creator.country AS creator, sum(e.amount) AS revenue
FROM events e JOIN users buyer ON buyer.id = e.user_id JOIN items i ON i.id = e.item_id JOIN users creator ON creator.id = i.creator_user_id
WHERE e.kind = 'purchase' AND e.created_at >= '2025-06-24'
GROUP BY ROLLUP (buyer.country, creator.country) ORDER BY buyer, creator;
