package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"time"

	"shardproxy/e2e/apps"
	"shardproxy/e2e/harness"
)

const wgerCatalogue = 24 // exercises, and as many foods

// wger is the fitness and nutrition tracker wger, used through its API with the requests of its mobile client. Users share only the catalogue.
// Many tables have no user_id, and reach their owner through up to three foreign keys: setting, set, day, workout.
type wger struct {
	server   *harness.Application
	athletes []athlete
}

// athlete holds the ids of a user's rows.
type athlete struct {
	*client
	workout, plan, category int
	days, meals             [2]int
	sets                    []int
	dates                   int // how many the user has used
}

func installWger(ctx context.Context, dir string) (startFunc, error) {
	python, err := apps.InstallPython(ctx, "wger", dir)
	return func(ctx context.Context, dsn string, users int) (workload, error) {
		server, err := python.Start(ctx, dsn, fmt.Sprint("USERS=", users), fmt.Sprint("CATALOGUE=", wgerCatalogue))
		return &wger{server: server, athletes: make([]athlete, users)}, err
	}, err
}

func (w *wger) stop() error { return w.server.Stop() }

func (w *wger) setUp() []step {
	return []step{
		{inTurn: true, do: w.addWorkout},
		{inTurn: true, do: w.addNutritionPlan},
		{inTurn: true, do: w.addCategory},
		{do: w.logSet},
		{do: w.logFood},
		{do: w.logWeight},
		{do: w.logMeasurement},
	}
}

func (w *wger) mix() []request {
	read := func(path func(u user, a *athlete) string) action {
		return func(ctx context.Context, u user) error {
			a := &w.athletes[u.index]
			return a.get(ctx, path(u, a))
		}
	}
	fixed := func(path string) action { return read(func(user, *athlete) string { return path }) }
	return []request{
		{"profile", 4, fixed("/userprofile/")},
		{"list workouts", 5, fixed("/workout/?limit=1000")},
		{"days of a workout", 5, read(func(_ user, a *athlete) string { return fmt.Sprint("/day/?training=", a.workout) })},
		{"sets of a day", 7, read(func(u user, a *athlete) string { return fmt.Sprint("/set/?exerciseday=", pick(u, a.days[:])) })},
		{"all settings", 5, fixed("/setting/?limit=1000")},
		{"settings of a set", 6, read(func(u user, a *athlete) string { return fmt.Sprintf("/set/%d/computed_settings/", pick(u, a.sets)) })},
		{"training log", 9, read(func(_ user, a *athlete) string { return fmt.Sprint("/workoutlog/?limit=1000&workout=", a.workout) })},
		{"training sessions", 2, fixed("/workoutsession/")},
		{"list nutrition plans", 5, fixed("/nutritionplan/?limit=1000")},
		{"open a nutrition plan", 6, read(func(_ user, a *athlete) string { return fmt.Sprintf("/nutritionplaninfo/%d/", a.plan) })},
		{"food diary", 6, read(func(_ user, a *athlete) string { return fmt.Sprint("/nutritiondiary/?limit=1000&plan=", a.plan) })},
		{"search for a food", 5, read(func(u user, _ *athlete) string {
			return fmt.Sprint("/ingredient/search/?language=en&term=food+", catalogueID(u))
		})},
		{"open a food", 3, read(func(u user, _ *athlete) string { return fmt.Sprintf("/ingredient/%d/", catalogueID(u)) })},
		{"body weight", 6, fixed("/weightentry/?ordering=-date")},
		{"kinds of measurements", 3, fixed("/measurement-category/")},
		{"measurements", 3, read(func(_ user, a *athlete) string { return fmt.Sprint("/measurement/?category=", a.category) })},
		{"log a set", 8, w.logSet},
		{"log a food", 7, w.logFood},
		{"log the weight", 2, w.logWeight},
		{"log a measurement", 1, w.logMeasurement},
		{"end a training session", 1, func(ctx context.Context, u user) error {
			a := &w.athletes[u.index]
			return a.add(ctx, "workoutsession", object{"workout": a.workout, "date": a.nextDate(), "impression": "3"}, nil)
		}},
		{"edit a meal", 1, func(ctx context.Context, u user) error {
			a := &w.athletes[u.index]
			return a.call(ctx, http.MethodPatch, fmt.Sprintf("/meal/%d/", pick(u, a.meals[:])),
				object{"plan": a.plan, "name": fmt.Sprint("Meal ", u.IntN(100))}, nil)
		}},
	}
}

// addWorkout is the user's first request. The workout has two days with two sets each.
func (w *wger) addWorkout(ctx context.Context, u user) error {
	a := &w.athletes[u.index]
	key := sha256.Sum256([]byte(u.email())) // as serve.py has made it
	a.client = newClient(w.server.URL+"/api/v2", "")
	a.authorization = fmt.Sprintf("Token %x", key[:20])
	if err := a.add(ctx, "workout", object{"name": "Strength"}, &a.workout); err != nil {
		return err
	}
	for i := range a.days {
		if err := a.add(ctx, "day", object{"training": a.workout, "description": fmt.Sprint("Day ", i), "day": []int{1 + 3*i}}, &a.days[i]); err != nil {
			return err
		}
		for order := range 2 {
			var set int
			if err := a.add(ctx, "set", object{"exerciseday": a.days[i], "sets": 3, "order": order}, &set); err != nil {
				return err
			}
			a.sets = append(a.sets, set)
			if err := a.add(ctx, "setting", object{"set": set, "exercise_base": catalogueID(u), "reps": 10}, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// addNutritionPlan adds a plan of two meals with two foods each.
func (w *wger) addNutritionPlan(ctx context.Context, u user) error {
	a := &w.athletes[u.index]
	if err := a.add(ctx, "nutritionplan", object{"description": "Everyday"}, &a.plan); err != nil {
		return err
	}
	for i := range a.meals {
		if err := a.add(ctx, "meal", object{"plan": a.plan, "name": fmt.Sprint("Meal ", i)}, &a.meals[i]); err != nil {
			return err
		}
		for range 2 {
			if err := a.add(ctx, "mealitem", object{"meal": a.meals[i], "ingredient": catalogueID(u), "amount": 100}, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *wger) addCategory(ctx context.Context, u user) error {
	a := &w.athletes[u.index]
	return a.add(ctx, "measurement-category", object{"name": "Waist", "unit": "cm"}, &a.category)
}

func (w *wger) logSet(ctx context.Context, u user) error {
	a := &w.athletes[u.index]
	return a.add(ctx, "workoutlog",
		object{"workout": a.workout, "exercise_base": catalogueID(u), "reps": 10, "weight": 20 + u.IntN(60), "date": a.nextDate()}, nil)
}

func (w *wger) logFood(ctx context.Context, u user) error {
	a := &w.athletes[u.index]
	return a.add(ctx, "nutritiondiary", object{"plan": a.plan, "meal": pick(u, a.meals[:]), "ingredient": catalogueID(u), "amount": 50 + u.IntN(200)}, nil)
}

func (w *wger) logWeight(ctx context.Context, u user) error {
	a := &w.athletes[u.index]
	return a.add(ctx, "weightentry", object{"date": a.nextDate(), "weight": 60 + u.IntN(30)}, nil)
}

func (w *wger) logMeasurement(ctx context.Context, u user) error {
	a := &w.athletes[u.index]
	return a.add(ctx, "measurement", object{"category": a.category, "date": a.nextDate(), "value": 70 + u.IntN(30)}, nil)
}

// add creates a row, and stores its id unless id is nil.
func (a *athlete) add(ctx context.Context, resource string, fields object, id *int) error {
	return a.call(ctx, http.MethodPost, "/"+resource+"/", fields, &struct{ ID *int }{id})
}

// nextDate returns a new date each time, because wger allows one weight, measurement and training session a day.
func (a *athlete) nextDate() string {
	a.dates++
	return time.Date(2026, time.January, a.dates, 0, 0, 0, 0, time.UTC).Format(time.DateOnly)
}

// catalogueID returns the id of an exercise or a food.
func catalogueID(u user) int { return 1 + u.IntN(wgerCatalogue) }
