package page

import (
	"fmt"
	"net/http"
	"time"
)

// Examination is the last complete run of the proxy's doctor.
type Examination struct {
	Findings Table     // as DOCTOR returns them
	Ended    time.Time // zero: there was no such run
	Failure  error     // of a later run
	Running  bool      // another run is under way
}

// examine starts the doctor, and sends the browser back to the page.
func (p *Page) examine(w http.ResponseWriter, r *http.Request) {
	if _, ok := p.admit(w, r); ok {
		p.cfg.Examine()
		w.Header().Set("Location", "./?"+r.URL.RawQuery) // relative: a web server in front may add a prefix
		w.WriteHeader(http.StatusSeeOther)
	}
}

func (v *view) doctorSection(x Examination) section {
	s := section{
		ID: "doctor", Title: "Doctor", Button: "Run the doctor", Empty: "The doctor has not examined the cluster from this proxy yet.",
		Heads: []string{"Check", "Status", "Finding"},
	}
	if !x.Ended.IsZero() {
		s.Note, s.Empty = fmt.Sprintf("Findings of %v ago.", time.Since(x.Ended).Round(time.Second)), "The doctor found no problem."
	}
	if x.Running {
		s.Note, s.Button = s.Note+" The doctor is at work.", ""
	} else if x.Failure != nil {
		s.Note += fmt.Sprintf(" The last run did not finish: %v.", x.Failure)
	}
	problems := Table{Columns: x.Findings.Columns, command: "DOCTOR"}
	for _, status := range []string{"error", "warning"} {
		for _, r := range x.Findings.records() {
			if r.text("status") == status {
				problems.Rows = append(problems.Rows, r.values)
			}
		}
	}
	return v.fill(s, problems, nil, func(r record) row {
		return row{[]cell{
			{Text: r.text("check"), Under: r.text("subject")},
			text(r.text("status")).alarmed(r.text("status") == "error"),
			{Text: r.text("detail"), Under: r.text("hint"), Class: "words"},
		}, advice{Title: "A finding", Commands: []command{shardctl("Examine again, and list all findings", "doctor")}}}
	})
}
