import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.util.Properties;

/** Prints the messages of Debezium's MySQL connector: topic, key and value, separated by tabs. Arguments are properties. */
public class DebeziumPrinter {
  public static void main(String[] arguments) throws Exception {
    var properties = new Properties();
    for (var argument : arguments) {
      var end = argument.indexOf('=');
      properties.setProperty(argument.substring(0, end), argument.substring(end + 1));
    }
    DebeziumEngine<ChangeEvent<String, String>> engine =
        DebeziumEngine.create(Json.class)
            .using(properties)
            .notifying(
                event -> {
                  System.out.println(event.destination() + "\t" + event.key() + "\t" + event.value());
                  System.out.flush();
                })
            .using((success, message, error) -> {
              System.err.println("ended: " + success + " " + message);
              if (error != null) error.printStackTrace();
            })
            .build();
    engine.run();
  }
}
