// Package page is the web page of a proxy. It shows tables of the console, and with each row the commands of shardctl
// that change it. The page itself changes nothing.
//
//	browser ──► Page ──► admit ──► Config.Ask ──► tables ──► view ──► page.html
//	                 (reach, guesses, Config.LogIn)
//
// Every value goes through html/template as text, and the Content-Security-Policy allows only the files in static.
// The script there fetches the same page again and again; it builds no HTML of its own.
package page
