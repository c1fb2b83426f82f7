-- A random starting point for a sweep, among the first :page names.
SELECT 'name' AS result, page.name FROM (SELECT name FROM holdfast_names ORDER BY name LIMIT :page) AS page ORDER BY RAND() LIMIT 1;
