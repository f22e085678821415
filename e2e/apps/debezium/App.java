import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;

/**
 * Runs Debezium's connectors as its input says, a command a line:
 *
 * <pre>
 * start NAME SETTING=VALUE ...
 * stop NAME
 * </pre>
 *
 * It prints each event behind the name of its connector. With the setting halt=TEXT, a connector takes no more events after one that contains the
 * text, so its stored offset is that of this event.
 */
public class App {
    public static void main(String[] args) throws Exception {
        Map<String, Connector> running = new HashMap<>();
        for (Scanner in = new Scanner(System.in); in.hasNextLine();) {
            String[] words = in.nextLine().split(" ");
            if (words[0].equals("stop")) {
                running.remove(words[1]).stop();
                continue;
            }
            Properties settings = new Properties();
            settings.setProperty("name", words[1]);
            for (int i = 2; i < words.length; i++) {
                String[] pair = words[i].split("=", 2);
                settings.setProperty(pair[0], pair[1]);
            }
            running.put(words[1], new Connector(settings));
        }
        Runtime.getRuntime().halt(0);
    }

    static class Connector {
        final DebeziumEngine<ChangeEvent<String, String>> engine;
        final Thread thread;
        volatile boolean halted, stopping;

        Connector(Properties settings) {
            String name = settings.getProperty("name"), halt = settings.getProperty("halt");
            engine = DebeziumEngine.create(Json.class).using(settings).notifying((events, committer) -> {
                for (ChangeEvent<String, String> event : events) {
                    if (halted) {
                        break;
                    }
                    if (event.value() != null) { // a tombstone has none
                        System.out.println(name + " " + event.value());
                        halted = halt != null && event.value().contains(halt);
                    }
                    committer.markProcessed(event);
                }
                committer.markBatchFinished();
            }).using((success, message, error) -> {
                if (!success && !stopping) { // an engine that is closed during a poll reports a failure
                    System.err.println(name + " has failed: " + message);
                    Runtime.getRuntime().halt(1);
                }
            }).build();
            thread = new Thread(engine);
            thread.start();
        }

        void stop() throws Exception {
            stopping = true;
            engine.close();
            thread.join();
        }
    }
}
